package main

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/internal/testmode"
)

func TestJudge(t *testing.T) {
	exit := errors.New("exit status 1")
	for _, c := range []struct {
		name, output string
		exit         error
		fresh        []string
		late         bool
		fails        bool
	}{
		{name: "good", output: "PASS"},
		{name: "a failing input", output: "Failing input written to testdata/fuzz/FuzzX/0a", exit: exit, fresh: []string{"0a"}, fails: true},
		{name: "an input that failed at the end of the time", output: "context deadline exceeded", exit: exit, fresh: []string{"0a"}, fails: true},
		{name: "an input without an error", output: "PASS", fresh: []string{"0a"}, fails: true},
		{name: "the fuzzer's own end", output: "--- FAIL: FuzzX (5.10s)\n    context deadline exceeded\nFAIL", exit: exit, late: true},
		{name: "a seed that fails", output: "--- FAIL: FuzzX/seed#0", exit: exit, fails: true},
		{name: "a seed that panics at a deadline", output: "panic: context deadline exceeded", exit: exit, fails: true},
		{name: "no build", output: "undefined: x", exit: exit, fails: true},
	} {
		late, err := judge(c.output, c.exit, c.fresh)
		if late != c.late || (err != nil) != c.fails {
			t.Errorf("%s: late %v, %v", c.name, late, err)
		}
	}
}

func TestParseProgress(t *testing.T) {
	got := parseProgress(`fuzz: elapsed: 0s, gathering baseline coverage: 0/9 completed
fuzz: elapsed: 3s, execs: 102 (34/sec), new interesting: 1 (total: 9)
fuzz: elapsed: 6s, execs: 350204 (34000/sec), new interesting: 3 (total: 12)
PASS`)
	want := result{executions: 350204, corpus: 12, found: 3}
	if d := cmp.Diff(want, got, cmp.AllowUnexported(result{})); d != "" {
		t.Errorf("(-want +got)\n%s", d)
	}
	if got := parseProgress("FAIL"); got != (result{}) {
		t.Errorf("of nothing: %+v", got)
	}
}

func TestFind(t *testing.T) {
	list, err := find(t.Context(), []string{"millrace/block", "millrace/ufs/..."})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, x := range list {
		got = append(got, x.String())
	}
	for _, want := range []string{"millrace/block FuzzParseTicket", "millrace/ufs FuzzValidPath", "millrace/ufs/s3fs FuzzListing"} {
		if !strings.Contains(strings.Join(got, "\n")+"\n", want+"\n") {
			t.Errorf("%s is not among\n%s", want, strings.Join(got, "\n"))
		}
	}
}

// What is kept of the fuzzer's finds are those by which the tests reach something
// new: none that is too large, and none twice.
func TestKeep(t *testing.T) {
	testmode.Long(t)
	cache, dir := t.TempDir(), t.TempDir()
	x := target{pkg: "example.com/q", dir: dir, name: "FuzzX"}
	write := func(dir, name, text string) {
		t.Helper()
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	input := func(text string) string { return "go test fuzz v1\nstring(" + strconv.Quote(text) + ")\n" }
	write(dir, "go.mod", "module example.com/q\n\ngo 1.27.0\n")
	write(dir, "q.go", `package q

func kind(s string) int {
	switch {
	case len(s) > 3 && s[0] == 'a':
		return 1
	case len(s) > 3 && s[0] == 'b':
		return 2
	case len(s) > 3 && s[0] == 'c':
		return 3
	}
	return 0
}
`)
	write(dir, "q_test.go", `package q

import (
	"testing"
)

func FuzzX(f *testing.F) {
	f.Add("cccc")
	f.Fuzz(func(_ *testing.T, s string) { kind(s) })
}
`)
	if n, err := x.keep(t.Context(), cache); n != 0 || err != nil {
		t.Fatalf("of an empty cache: %d, %v", n, err)
	}
	from := filepath.Join(cache, "example.com", "q", "FuzzX")
	for name, text := range map[string]string{
		"short": "", "a1": "aaaa", "a2": "aaaaaa", "b1": "bbbbb", "c1": "ccccc", "large": "b" + strings.Repeat("b", mostBytes),
	} {
		write(from, name, input(text))
	}
	write(x.corpusDir(), "mine", input("aaaaaaaaa"))
	for _, want := range []int{2, 0} {
		if n, err := x.keep(t.Context(), cache); n != want || err != nil {
			t.Errorf("%d were kept, %v, want %d", n, err, want)
		}
		have, err := names(x.corpusDir())
		if d := cmp.Diff([]string{"b1", "mine", "short"}, have); d != "" || err != nil {
			t.Errorf("%v (-want +got)\n%s", err, d)
		}
	}
}
