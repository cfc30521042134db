package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/atomicfile"
	"millrace/internal/errs"
)

// TestCopyingEnds when every further file would fail alike, and not when files
// fail for reasons of their own.
func TestCopyingEnds(t *testing.T) {
	for name, tc := range map[string]struct {
		err      error
		reported int // of many files
		aborted  bool
	}{
		"nobody serves":       {errs.E(errs.Unavailable, "", "", errors.New("no worker answers")), maxInARow - 1, true},
		"refused":             {errs.E(errs.Permission, "", "", nil), 2 * maxInARow, false},
		"too large for a gap": {&atomicfile.WriteError{Path: "/dst", Err: unix.ENOSPC}, 2 * maxInARow, false}, // there is room for small ones
	} {
		to, err := atomicfile.New(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		reported := 0
		_, err = execute(t.Context(), nil, Options{OnError: func(error) { reported++ }}, "get", "/", func(ctx context.Context, r *run) error {
			g := getter{run: r, to: to}
			for i := range 2 * maxInARow {
				g.failFile(ctx, &client.Entry{Path: fmt.Sprint("/f", i), Size: 10}, tc.err)
			}
			return to.Close()
		})
		if reported != tc.reported || !errors.Is(err, tc.err) || errors.Is(err, ErrIncomplete) == tc.aborted {
			t.Errorf("%s: %d are reported, want %d; the result is %v", name, reported, tc.reported, err)
		}
	}
}

// TestFailedFileDoesNotStopOthers also has a single slot and no callbacks, and directories
// that wait for their contents.
func TestFailedFileDoesNotStopOthers(t *testing.T) {
	stats, err := execute(t.Context(), nil, Options{Parallel: 1}, "put", "", func(ctx context.Context, r *run) error {
		file := func(err error) task {
			return task{do: func() error {
				return r.track(10, func(sent func(int64)) error { sent(10); return err })
			}}
		}
		dir := func(tasks ...task) task {
			return task{true, func() error { return r.runAll(ctx, slices.Values(tasks)) }}
		}
		return dir(file(nil), dir(dir(file(client.ErrPermission), file(nil))), file(nil)).do()
	})
	if !errors.Is(err, ErrIncomplete) || !errors.Is(err, client.ErrPermission) {
		t.Errorf("the result is %v", err)
	}
	if d := cmp.Diff(Stats{Files: 3, Bytes: 30, TotalFiles: 3, TotalBytes: 30, Failed: 1}, stats); d != "" {
		t.Errorf("(-want +got)\n%s", d)
	}
}

func TestSourcesWithOneNameAreRefused(t *testing.T) {
	sources := []string{"/a/f", "/b/f"}
	_, put := Put(t.Context(), nil, sources, "/c", PutOptions{})
	_, move := Move(t.Context(), nil, sources, "/c", MoveOptions{})
	if !errors.Is(put, client.ErrInvalid) || !errors.Is(move, client.ErrInvalid) {
		t.Errorf("Put: %v; Move: %v", put, move)
	}
}
