package testenv

import (
	"os"
	"path/filepath"
	"testing"
)

// Tool returns the path of something that `make tools` puts into .tools. If it is
// missing, the test is skipped, or fails where MILLRACE_REQUIRE names "tools".
func Tool(tb testing.TB, name string) string {
	tb.Helper()
	if path, ok := findTool(name); ok {
		return path
	}
	if required(os.Getenv(RequireEnv), "tools") {
		tb.Fatalf("REQUIRED BUT MISSING: .tools/%s, which `make tools` installs", name)
	}
	tb.Skipf("SKIPPED, NOT TESTED: needs .tools/%s, which `make tools` installs (set %s=tools to make this a failure)", name, RequireEnv)
	return ""
}

// findTool looks in .tools of the working directory and of those above it.
func findTool(name string) (string, bool) {
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		path := filepath.Join(dir, ".tools", name)
		if _, err := os.Stat(path); err == nil {
			return path, true
		}
	}
	return "", false
}
