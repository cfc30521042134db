package k8s_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"millrace/internal/must"
)

const repository = "../.."

func read(t *testing.T, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(name)
	must.OK(t, err)
	return b
}

func write(t *testing.T, name string, content []byte) {
	t.Helper()
	must.OK(t, os.MkdirAll(filepath.Dir(name), 0o755))
	must.OK(t, os.WriteFile(name, content, 0o644))
}

// unpackPage returns the blocks of docs/kubernetes.md by name, and a directory that has
// them as files, beside etc and testdata.
func unpackPage(t *testing.T) (dir string, blocks map[string]string) {
	t.Helper()
	dir, blocks = t.TempDir(), map[string]string{}
	page := string(read(t, repository+"/docs/kubernetes.md"))
	for _, m := range regexp.MustCompile("(?s)```(?:yaml|sh)\n# ([^\n]+)\n(.*?)```").FindAllStringSubmatch(page, -1) {
		blocks[m[1]] = m[2]
		write(t, filepath.Join(dir, m[1]), []byte(m[2]))
	}
	if 2*len(blocks) != strings.Count(page, "```") {
		t.Fatal("each block of the page must begin with a comment that gives it a name of its own")
	}
	for _, name := range []string{repository + "/etc", "testdata"} {
		abs, err := filepath.Abs(name)
		must.OK(t, err)
		must.OK(t, os.Symlink(abs, filepath.Join(dir, filepath.Base(abs))))
	}
	return dir, blocks
}
