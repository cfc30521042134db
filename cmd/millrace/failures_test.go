package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/atomicfile"
	"millrace/internal/errs"
)

// TestFailures: each is a line of text, whatever its name, and only a failure
// changes the exit status.
func TestFailures(t *testing.T) {
	var stderr bytes.Buffer
	a := &app{stderr: &stderr}
	f := a.failures()
	odd := errs.E(errs.Unsupported, "", "", errors.New("the key is no path"))
	f.leave(client.LeftOut{Path: "/2026//1\x1b[31m", Err: odd})
	f.add(nil)
	if err := f.end(); err != nil {
		t.Errorf("a name without a place in a tree of files is a failure: %v", err)
	}
	f.leave(client.LeftOut{Path: "/a\nb\xff", Err: errs.E(errs.Permission, "", "", nil), Failed: true})
	if err := f.end(); !errors.Is(err, errTold) {
		t.Errorf("%v, want %v", err, errTold)
	}
	want := `millrace: warning: /2026//1\x1b[31m is left out: the key is no path
millrace: /a\nb\xff: permission denied
millrace: 1 failure; 1 name is left out, with no place in a tree of files
`
	if diff := cmp.Diff(want, stderr.String()); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}

// TestOutputThatIsFull ends a command once, however many paths it has.
func TestOutputThatIsFull(t *testing.T) {
	var stderr bytes.Buffer
	a := &app{stdout: fullDisk{}, stderr: &stderr}
	f := a.failures()
	f.each(t.Context(), nil, []string{"/a", "/b"}, func(p string) error { return a.jsonLine(p) })
	if err := f.end(); err == nil || strings.Count(stderr.String(), "no space left") != 1 {
		t.Errorf("%v\n%s", err, &stderr)
	}
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, unix.ENOSPC }

// TestCopyingEnds when every further file would fail alike, and not when files
// fail for reasons of their own.
func TestCopyingEnds(t *testing.T) {
	for name, tc := range map[string]struct {
		err   error
		named int // of many files
		ends  bool
	}{
		"nobody serves":       {errs.E(errs.Unavailable, "", "", errors.New("no worker answers")), maxUnavailable - 1, true},
		"refused":             {errs.E(errs.Permission, "", "", nil), 2 * maxUnavailable, false},
		"too large for a gap": {&atomicfile.WriteError{Path: "/dst", Err: unix.ENOSPC}, 2 * maxUnavailable, false}, // there is room for small ones
	} {
		to, err := atomicfile.New(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		var stderr bytes.Buffer
		a := &app{stderr: &stderr}
		ctx, stop := context.WithCancelCause(t.Context())
		c := copying{getter: &getter{app: a, failures: a.failures()}, to: to, stop: stop}
		for i := range 2 * maxUnavailable {
			c.failed(ctx, &client.Entry{Path: fmt.Sprint("/f", i), Size: 10}, tc.err)
		}
		if named := strings.Count(stderr.String(), "\n"); named != tc.named || (ctx.Err() != nil) != tc.ends {
			t.Errorf("%s: %d are named, want %d; ended by %v", name, named, tc.named, context.Cause(ctx))
		}
		stop(nil)
		if err := to.Close(); err != nil {
			t.Error(err)
		}
	}
}
