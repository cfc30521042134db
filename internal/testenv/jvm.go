package testenv

import (
	"context"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// jvm starts Java programs that live too briefly for the optimizing compiler to pay, and spend much of
// their time on loading classes. The first ones that use a directory of jars record what they load. Later
// ones map that from an archive beside the directory, if their class path begins with its jars.
type jvm struct {
	jars, archive string
	lists         string // the directory of the records; empty if the archive is there
}

// JVMOptions returns the options of a test's Java programs, whose class path begins with jars+"/*".
func JVMOptions(tb testing.TB, jars string) []string {
	tb.Helper()
	j, err := newJVM(jars, tb.TempDir())
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := j.keepClasses(); err != nil {
			tb.Error(err)
		}
	})
	return j.options()
}

// newJVM may keep files in dir.
func newJVM(jars, dir string) (jvm, error) {
	java, err := exec.LookPath(javaProgram())
	if err != nil {
		return jvm{}, err
	}
	files, err := filepath.Glob(filepath.Join(jars, "*.jar"))
	if err != nil {
		return jvm{}, err
	}
	// Java ignores an archive silently if any of this has changed.
	var state []byte
	for _, file := range append(files, java) {
		info, err := os.Stat(file)
		if err != nil {
			return jvm{}, err
		}
		state = fmt.Appendln(state, file, info.Size(), info.ModTime().Unix())
	}
	j := jvm{jars: jars, archive: fmt.Sprintf("%s-%d.jsa", jars, crc32.ChecksumIEEE(state))}
	if _, err := os.Stat(j.archive); err != nil {
		j.lists = dir
	}
	return j, nil
}

func (j jvm) options() []string {
	classes := "-XX:SharedArchiveFile=" + j.archive
	if j.lists != "" {
		classes = "-XX:DumpLoadedClassList=" + filepath.Join(j.lists, "%p.classes")
	}
	return []string{classes, "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-Xlog:disable", "-Xlog:all=warning:stderr"} // not in the output
}

// keepClasses makes the archive from the records.
func (j jvm) keepClasses() error {
	if _, err := os.Stat(j.archive); err == nil || j.lists == "" {
		return nil
	}
	lists, err := filepath.Glob(filepath.Join(j.lists, "*.classes"))
	if len(lists) == 0 {
		return err
	}
	var all []byte
	seen := map[string]bool{}
	for _, list := range lists {
		text, err := os.ReadFile(list)
		if err != nil {
			return err
		}
		for line := range strings.Lines(string(text)) {
			line, whole := strings.CutSuffix(line, "\n") // a program that runs or was killed may leave half a line
			if line, _, _ = strings.Cut(line, " id: "); whole && !seen[line] {
				seen[line], all = true, fmt.Appendln(all, line)
			}
		}
	}
	work, err := os.MkdirTemp(filepath.Dir(j.jars), "tmp.")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(work) }() // it is in a cache
	list, archive := filepath.Join(work, "list"), filepath.Join(work, "archive")
	if err := os.WriteFile(list, all, 0o600); err != nil {
		return err
	}
	dump := exec.CommandContext(context.Background(), javaProgram(), "-Xshare:dump", "-XX:SharedClassListFile="+list, "-XX:SharedArchiveFile="+archive, "-cp", j.jars+"/*")
	if out, err := dump.CombinedOutput(); err != nil {
		return fmt.Errorf("archive the classes of %s: %w\n%s", j.jars, err, out)
	}
	return os.Rename(archive, j.archive)
}

func javaProgram() string {
	if home := os.Getenv("JAVA_HOME"); home != "" {
		return filepath.Join(home, "bin", "java")
	}
	return "java"
}
