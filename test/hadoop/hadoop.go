// Package hadoop runs Hadoop's and Spark's own programs, for the tests of the WebHDFS gateway in this
// package and for the benchmark. The folder java lists their jars, and has two small programs.
//
// The tests run against clusters of real processes. Those in protocol_test.go and security_test.go speak
// HTTP themselves, for what no client library sends.
package hadoop

import (
	"bufio"
	"bytes"
	"context"
	"embed"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"millrace/internal/child"
	"millrace/internal/testenv"
)

//go:embed java
var sources embed.FS

// The sets of jars.
const (
	Shell  = "shell"
	Shaded = "shaded" // the same from a newer Hadoop, as Spark ships it
	Tools  = "tools"  // Shell, DistCp, and the contract tests
	Spark  = "spark"
)

// FsShell is the class of `hadoop fs`.
const FsShell = "org.apache.hadoop.fs.FsShell"

// Java runs programs with one set of jars and one configuration of Hadoop.
type Java struct {
	// Env is added to the environment, and Options are those of the JVM.
	Env, Options []string

	// The class path has the jars in the directory Jars, and then Dir.
	Jars, Dir string

	classPath string
}

// Jars returns the directory of a set of jars, which it downloads the first time.
func Jars(ctx context.Context, set string) (string, error) {
	pom, err := sources.ReadFile("java/" + set + ".xml")
	if err != nil {
		return "", err
	}
	return testenv.Jars(ctx, "hadoop", pom)
}

// New writes the configuration into dir, where programs also keep their files.
func New(ctx context.Context, set, dir string, properties map[string]string) (*Java, error) {
	jars, err := Jars(ctx, set)
	if err != nil {
		return nil, err
	}
	type property struct {
		Name  string `xml:"name"`
		Value string `xml:"value"`
	}
	conf := struct {
		XMLName xml.Name   `xml:"configuration"`
		All     []property `xml:"property"`
	}{All: []property{{"hadoop.tmp.dir", dir}, {"mapreduce.jobtracker.staging.root.dir", dir}, {"mapreduce.client.completion.pollinterval", "100"}}}
	for name, value := range properties {
		conf.All = append(conf.All, property{name, value})
	}
	text, err := xml.Marshal(conf)
	if err != nil {
		return nil, err
	}
	j := &Java{Dir: dir, Jars: jars, classPath: jars + "/*:" + dir}
	return j, errors.Join(os.WriteFile(filepath.Join(dir, "core-site.xml"), text, 0o600), j.unpack("log4j.properties"))
}

// unpack copies a file of the folder java to Dir.
func (j *Java) unpack(name string) error {
	content, err := sources.ReadFile("java/" + name)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(j.Dir, name), content, 0o600)
}

// Compile makes a class of the folder java available. Every warning is an error.
func (j *Java) Compile(ctx context.Context, class string) error {
	if err := j.unpack(class + ".java"); err != nil {
		return err
	}
	file := filepath.Join(j.Dir, class+".java")
	if out, err := exec.CommandContext(ctx, "javac", "-Xlint:all,-path,-classfile", "-Werror", "-proc:none", "-cp", j.classPath, file).CombinedOutput(); err != nil {
		return fmt.Errorf("compile %s: %w\n%s", class, err, out)
	}
	return nil
}

// Command returns the command that runs a class.
func (j *Java) Command(ctx context.Context, class string, args ...string) *exec.Cmd {
	all := append([]string{"-XX:+UseSerialGC", "-Dfile.encoding=UTF-8", "-Djava.io.tmpdir=" + j.Dir, "-cp", j.classPath}, j.Options...)
	for _, pkg := range []string{"java.lang", "java.lang.invoke", "java.net", "java.nio", "java.util", "sun.nio.ch", "sun.util.calendar"} {
		all = append(all, "--add-opens=java.base/"+pkg+"=ALL-UNNAMED")
	}
	cmd := exec.CommandContext(ctx, "java", append(append(all, class), args...)...)
	cmd.Dir, cmd.Env = j.Dir, append(os.Environ(), "AWS_EC2_METADATA_DISABLED=true", "LC_ALL=C.UTF-8", "SPARK_LOCAL_IP=127.0.0.1")
	cmd.Env = append(cmd.Env, j.Env...)
	return cmd
}

// Run runs a class, and returns its standard output. An error has the end of its standard error.
func (j *Java) Run(ctx context.Context, class string, args ...string) (string, error) {
	cmd, log := j.Command(ctx, class, args...), child.NewTail(8<<10)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, log
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("%s %s: %w\n%s", class, strings.Join(args, " "), err, log)
	}
	return out.String(), nil
}

// Session is a running Spark in local mode.
type Session struct {
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Reader
	log *child.Tail
}

// StartSpark needs the set Spark. The session ends with ctx, or by Close.
func (j *Java) StartSpark(ctx context.Context) (*Session, error) {
	if err := j.Compile(ctx, "Sql"); err != nil {
		return nil, err
	}
	j.Options = append(j.Options, "-Dspark.ui.enabled=false", "-Dspark.sql.shuffle.partitions=4", "-Dspark.log.level=WARN", "-Dspark.sql.warehouse.dir=file://"+j.Dir)
	s := &Session{cmd: j.Command(ctx, "Sql"), log: child.NewTail(8 << 10)}
	s.cmd.Stderr = s.log
	in, inErr := s.cmd.StdinPipe()
	out, outErr := s.cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return nil, err
	}
	s.in, s.out = in, bufio.NewReader(out)
	return s, s.cmd.Start()
}

// PID returns that of the JVM.
func (s *Session) PID() int { return s.cmd.Process.Pid }

// SQL runs a statement of one line, and returns its rows as [A,B][C,D].
func (s *Session) SQL(statement string) (string, error) {
	_, err := fmt.Fprintln(s.in, statement)
	rows, ended := s.out.ReadString('\n')
	if err = errors.Join(err, ended); err != nil {
		return "", fmt.Errorf("%s: %w\n%s", statement, err, s.log)
	}
	return strings.TrimSuffix(rows, "\n"), nil
}

// Close waits for Spark to end.
func (s *Session) Close() error { return errors.Join(s.in.Close(), s.cmd.Wait()) }
