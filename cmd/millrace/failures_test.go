package main

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/errs"
)

// TestFailures: each is a line of text, whatever its name, and only a failure
// changes the exit status.
func TestFailures(t *testing.T) {
	var stderr bytes.Buffer
	a := &printer{stderr: &stderr}
	f := a.failures()
	odd := errs.E(errs.Unsupported, "", "", errors.New("the key is no path"))
	f.skipped(client.LeftOut{Path: "/2026//1\x1b[31m", Err: odd})
	f.add(nil)
	if err := f.end(); err != nil {
		t.Errorf("a name without a place in a tree of files is a failure: %v", err)
	}
	f.skipped(client.LeftOut{Path: "/a\nb\xff", Err: errs.E(errs.Permission, "", "", nil), Failed: true})
	if err := f.end(); !errors.Is(err, errReported) {
		t.Errorf("%v, want %v", err, errReported)
	}
	want := `millrace: warning: /2026//1\x1b[31m is left out: the key is no path
millrace: /a\nb\xff: permission denied
millrace: 1 failure; 1 name is left out (not valid as a file path)
`
	if diff := cmp.Diff(want, stderr.String()); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}

// TestOutputThatIsFull ends a command once, however many paths it has.
func TestOutputThatIsFull(t *testing.T) {
	var stderr bytes.Buffer
	a := &printer{stdout: fullDisk{}, stderr: &stderr}
	f := a.failures()
	f.each(t.Context(), nil, []string{"/a", "/b"}, func(p string) error { return a.jsonLine(p) })
	if err := f.end(); err == nil || strings.Count(stderr.String(), "no space left") != 1 {
		t.Errorf("%v\n%s", err, &stderr)
	}
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, unix.ENOSPC }
