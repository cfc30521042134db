package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// TestRun runs the real go test on testdata/sample.
func TestRun(t *testing.T) {
	for name, tc := range map[string]struct {
		require, run string
		fails        bool
		end          string
	}{
		"a skip":              {"", "Pass|Skip", false, "1 passed, 0 failed, 1 skipped\n"},
		"a forbidden skip":    {"s3,all", "Pass|Skip", true, "1 passed, 0 failed, 1 skipped\n"},
		"a failure":           {"", "Fail", true, "0 passed, 1 failed, 0 skipped\n"},
		"a long test":         {"all", "Pass|Long", false, "1 long tests are left to make test-full\n1 passed, 0 failed, 0 skipped\n"},
		"one that runs alone": {"all", "Pass|Alone", true, "1 passed, 1 failed, 0 skipped\n"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("MILLRACE_REQUIRE", tc.require)
			var out strings.Builder
			err := run(t.Context(), []string{"./testdata/sample", "--", "-short", "-count=1", "-vet=off", "-run", tc.run}, &out, t.Output())
			if (err != nil) != tc.fails || !strings.HasSuffix(out.String(), tc.end) {
				t.Errorf("%v after:\n%s", err, &out)
			}
		})
	}
}

func TestBulkRunsTwice(t *testing.T) {
	testmode.Long(t)
	testenv.RequireCommand(t, "cc", "--version")
	t.Setenv("CGO_ENABLED", "1")
	t.Setenv("MILLRACE_BINARY", "raced")
	var out strings.Builder
	err := run(t.Context(), []string{"-plain", "plain", "./testdata/sample", "--", "-race", "-count=1", "-vet=off", "-run", "Bulk"}, &out, t.Output())
	for _, want := range []string{"quick, race true, program raced", "full, race false, program plain", "RACE= PKG=", "2 failed"} {
		if err == nil || !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing, or the error (%v), in:\n%s", want, err, &out)
		}
	}
}

func TestChangedTests(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	write := func(files map[string]string) {
		for name, text := range files {
			if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(name, []byte("package p\n"+text+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	write(map[string]string{
		"a/a_test.go": "func TestKept() {}\nfunc TestEdited() {}",
		"b/b_test.go": "func TestHelped() {}\nfunc helper() {}",
		"c/c_test.go": "func TestMain() {}\nfunc TestData() {}",
		"d/d_test.go": "func TestUntouched() {}",
	})
	for _, args := range [][]string{{"init"}, {"add", "."}, {"-c", "user.name=t", "-c", "user.email=t@example.com", "commit", "-m", "base"}} {
		if _, err := git(t.Context(), args...); err != nil {
			t.Fatal(err)
		}
	}
	write(map[string]string{
		"a/a_test.go":      "import \"os\"\nfunc TestKept() {}\nfunc TestEdited() { _ = os.Args }\nfunc FuzzAdded() {}",
		"a/new_test.go":    "func TestNew() {}",
		"b/b_test.go":      "func TestHelped() {}\nfunc helper() { return }",
		"c/testdata/input": "",
		"d/d.go":           "",
	})
	tests, err := changedTests(t.Context(), "HEAD")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, c := range tests {
		got = append(got, c.pkg+" "+c.name)
	}
	slices.Sort(got)
	if d := cmp.Diff([]string{"./a FuzzAdded", "./a TestEdited", "./a TestNew", "./b TestHelped", "./c TestData"}, got); d != "" {
		t.Errorf("(-want +got)\n%s", d)
	}
	if _, err := changedTests(t.Context(), "no-such-commit"); err == nil {
		t.Error("an unknown commit is taken")
	}
}
