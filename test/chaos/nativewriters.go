package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"millrace/bench/rig"
	"millrace/test/trial"
)

const (
	// nativeFiles bounds the files of a native writer. One of them may be large.
	nativeFiles = 24
	segmentSize = 64 << 20
)

// nativeWay can also keep a file open, and append to it.
type nativeWay interface {
	way
	openLog(ctx context.Context, path string) (logFile, error)
}

type logFile interface {
	Write(p []byte) (int, error)
	Sync() error
	Close() error
}

// nativeWriter changes files of its own in the cluster's tree, and reads each change back
// by another client. A change that failed may have been done or may yet be: its files are
// checked once and removed, and their names are not used again.
type nativeWriter struct {
	name  string
	dir   string // of its files
	large int    // bytes, which its one large file exceeds
	way   nativeWay
	// inSteps says that a file that only grows may be committed before it is closed, as in a mount.
	inSteps bool
	read    func(ctx context.Context, path string) ([]byte, error) // nil: there is no such file
	// files has what was confirmed.
	files map[string][]byte
	// gone are the latest paths whose removal was confirmed.
	gone []string
	// abandoned are the paths of the changes that failed.
	abandoned                 []string
	pieces, confirmed, failed int
}

// edit is the change of one file. nil stands for no file.
type edit struct {
	path          string
	before, after []byte
}

// errFailed is a change that was not confirmed, which is no violation.
var errFailed = errors.New("a change failed")

// piece returns up to most bytes that no other piece has.
func (r *nativeWriter) piece(rng *rand.Rand, least, most int) []byte {
	r.pieces++
	p := make([]byte, least+rng.IntN(most-least))
	rig.NewContent(fmt.Sprint(r.name, r.pieces), int64(len(p))).ReadAt(p, 0)
	return p
}

// pick returns one of the files at random, and a path that was never used.
func (r *nativeWriter) pick(rng *rand.Rand) (path, fresh string) {
	fresh = fmt.Sprintf("%s/%s-%d", r.dir, r.name, r.confirmed+r.failed)
	if len(r.files) == 0 {
		return fresh, fresh
	}
	return slices.Sorted(maps.Keys(r.files))[rng.IntN(len(r.files))], fresh
}

// largeFile returns the path of the large file, or else the other path.
func (r *nativeWriter) largeFile(other string) string {
	for path, data := range r.files {
		if len(data) > r.large {
			return path
		}
	}
	return other
}

// attempt does one thing at random. Of a rename, the old name comes first.
func (r *nativeWriter) attempt(ctx context.Context, rng *rand.Rand, large bool) ([]edit, error) {
	path, fresh := r.pick(rng)
	old, piece := r.files[path], r.piece(rng, 1, 4<<rng.IntN(19))
	switch choice := rng.IntN(10); {
	case large:
		path, piece = r.largeFile(fresh), r.piece(rng, r.large+1, r.large*5/4)
		return []edit{{path, r.files[path], piece}}, r.way.write(ctx, path, piece, 0, false)
	case old == nil || choice < 3 && len(r.files) < nativeFiles:
		return []edit{{fresh, nil, piece}}, r.way.write(ctx, fresh, piece, 0, false)
	case choice < 4:
		return []edit{{path, old, piece}}, r.way.write(ctx, path, piece, 0, false)
	case choice < 6:
		off := rng.IntN(len(old))
		after := slices.Concat(old[:off], piece, old[min(off+len(piece), len(old)):])
		return []edit{{path, old, after}}, r.way.write(ctx, path, piece, int64(off), true)
	case choice < 8:
		e := edit{path, old, old}
		err := r.appendTo(ctx, rng, &e)
		return []edit{e}, err
	case choice < 9:
		to, _ := r.pick(rng)
		if to == path || rng.IntN(2) == 0 {
			to = fresh
		}
		return []edit{{path, old, nil}, {to, r.files[to], old}}, r.way.rename(ctx, path, to)
	default:
		return []edit{{path, old, nil}}, r.way.remove(ctx, path)
	}
}

// appendTo appends to an open file a few times. What an fsync has confirmed becomes e.before.
func (r *nativeWriter) appendTo(ctx context.Context, rng *rand.Rand, e *edit) error {
	f, err := r.way.openLog(ctx, e.path)
	if err != nil {
		return err
	}
	for n := 1 + rng.IntN(8); n > 0 && err == nil; n-- {
		piece := r.piece(rng, 1, 16<<10)
		e.after = append(e.after, piece...)
		if _, err = f.Write(piece); err == nil {
			err = f.Sync()
		}
		if err == nil {
			e.before = e.after
			trial.Sleep(ctx, trial.Between(rng, 0, 100*time.Millisecond))
		}
	}
	return errors.Join(err, f.Close())
}

// change does one thing at random, and reads it back. An error that is not errFailed is a violation.
func (r *nativeWriter) change(ctx context.Context, rng *rand.Rand, large bool) error {
	edits, failure := r.attempt(ctx, rng, large)
	if failure != nil {
		r.failed++
		if err := r.checkFailed(ctx, edits); err != nil {
			return fmt.Errorf("%w, after: %w", err, failure)
		}
		return fmt.Errorf("%w: %w", errFailed, failure)
	}
	r.confirmed++
	for _, e := range edits {
		if r.files[e.path] = e.after; e.after == nil {
			delete(r.files, e.path)
			r.gone = append(r.gone[max(len(r.gone)-nativeFiles, 0):], e.path)
		}
		if err := r.check(ctx, e.path); err != nil {
			return err
		}
	}
	return nil
}

// check compares a path with what was confirmed.
func (r *nativeWriter) check(ctx context.Context, path string) error {
	return r.expect(ctx, path, r.files[path])
}

func (r *nativeWriter) expect(ctx context.Context, path string, want []byte) error {
	got, err := r.read(ctx, path)
	if err == nil && !same(got, want) {
		err = fmt.Errorf("%w: %s has %s, but %s was confirmed", errWrong, path, describe(got), describe(want))
	}
	return err
}

// checkFailed checks that a change that failed was done as a whole or not at all, and removes its files.
func (r *nativeWriter) checkFailed(ctx context.Context, edits []edit) error {
	done := false // it may be done between two reads, but not undone
	for _, e := range edits {
		got, err := r.read(ctx, e.path)
		if err != nil {
			return err
		}
		partly := r.inSteps && len(edits) == 1 && got != nil && bytes.HasPrefix(got, e.before) && bytes.HasPrefix(e.after, got)
		if !same(got, e.after) && (done || !same(got, e.before) && !partly) {
			return fmt.Errorf("%w: %s has %s after a change from %s to %s", errWrong, e.path, describe(got), describe(e.before), describe(e.after))
		}
		done = same(got, e.after)
	}
	for _, e := range edits {
		delete(r.files, e.path)
		r.abandoned = append(r.abandoned, e.path)
		_ = r.way.remove(ctx, e.path) // it only frees the disks
	}
	return nil
}

func same(a, b []byte) bool { return (a == nil) == (b == nil) && bytes.Equal(a, b) }

func describe(data []byte) string {
	if data == nil {
		return "no file"
	}
	sum, _ := hashOf(bytes.NewReader(data)) // memory does not fail
	return fmt.Sprintf("%d bytes (%.4x)", len(data), sum)
}
