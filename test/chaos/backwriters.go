package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"millrace/internal/nspath"
)

const (
	// keptCheckpoints bounds those of a writer.
	keptCheckpoints = 4
	tempSuffix      = ".tmp"
)

// backWay can also make and remove directories.
type backWay interface {
	nativeWay
	mkdir(ctx context.Context, path string) error
	rmdir(ctx context.Context, path string) error
}

// backWriter is a nativeWriter in a directory of its own under write=back, which also keeps
// checkpoints there. One whose change fails is abandoned as a whole.
type backWriter struct {
	*nativeWriter

	dirs        backWay
	markers     *markerWatch
	checkpoints []*checkpoint // the oldest first
}

// checkpoint is a directory whose files were closed before its marker.
type checkpoint struct {
	dir   string
	files map[string][]byte // by name, with the marker
}

// names returns those of the files but the marker.
func (c *checkpoint) names() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.files)), func(name string) bool { return name == marker })
}

// changeCheckpoint saves, renames or removes one at random, and reads the result back. Some are
// renamed at once, and others when they may be in the bucket. An error that is not errFailed is a
// violation.
func (r *backWriter) changeCheckpoint(ctx context.Context, rng *rand.Rand) error {
	temporary := slices.IndexFunc(r.checkpoints, func(c *checkpoint) bool { return strings.HasSuffix(c.dir, tempSuffix) })
	switch {
	case temporary >= 0 && rng.IntN(3) == 0:
		return r.publish(ctx, r.checkpoints[temporary])
	case len(r.checkpoints) == keptCheckpoints:
		return r.discard(ctx, r.checkpoints[0])
	}
	c, kind := &checkpoint{dir: fmt.Sprint(r.dir, "/step-", r.confirmed+r.failed), files: map[string][]byte{marker: {}}}, rng.IntN(3)
	if kind > 0 {
		c.dir += tempSuffix
	}
	for i := range 1 + rng.IntN(4) { // before and after the marker in a listing
		c.files[fmt.Sprint([]string{"Meta-", "shard-"}[i%2], i)] = r.piece(rng, 1, 4<<rng.IntN(20))
	}
	if err := r.save(ctx, c); err != nil || kind < 2 {
		return err
	}
	return r.publish(ctx, c)
}

func (r *backWriter) save(ctx context.Context, c *checkpoint) error {
	r.checkpoints = append(r.checkpoints, c)
	r.markers.watch(c.dir, c.names())
	err := r.dirs.mkdir(ctx, c.dir)
	for _, name := range append(c.names(), marker) {
		if err == nil {
			err = r.way.write(ctx, c.dir+"/"+name, c.files[name], 0, false)
		}
	}
	if err != nil {
		return r.abandon(c, err)
	}
	r.confirmed++
	return r.readBack(ctx, c, c.dir)
}

// publish gives a checkpoint its final name.
func (r *backWriter) publish(ctx context.Context, c *checkpoint) error {
	from := c.dir
	c.dir = strings.TrimSuffix(from, tempSuffix)
	r.markers.forget(from)
	r.markers.watch(c.dir, c.names())
	if err := r.way.rename(ctx, from, c.dir); err != nil {
		r.abandoned = append(r.abandoned, from)
		return r.abandon(c, err)
	}
	r.confirmed++
	return errors.Join(r.readBack(ctx, c, c.dir), r.readBack(ctx, c, from))
}

func (r *backWriter) discard(ctx context.Context, c *checkpoint) error {
	r.drop(c)
	for _, name := range append([]string{marker}, c.names()...) {
		if err := r.way.remove(ctx, c.dir+"/"+name); err != nil {
			return r.abandon(c, err)
		}
	}
	if err := r.dirs.rmdir(ctx, c.dir); err != nil {
		return r.abandon(c, err)
	}
	r.confirmed++
	return r.expect(ctx, c.dir+"/"+marker, nil)
}

// readBack checks that dir has the files of a checkpoint if that is its directory, and else none of them.
func (r *backWriter) readBack(ctx context.Context, c *checkpoint, dir string) error {
	for name, want := range c.files {
		if dir != c.dir {
			want = nil
		}
		if err := r.expect(ctx, dir+"/"+name, want); err != nil {
			return err
		}
	}
	return nil
}

func (r *backWriter) drop(c *checkpoint) {
	r.markers.forget(c.dir)
	r.checkpoints = slices.DeleteFunc(r.checkpoints, func(other *checkpoint) bool { return other == c })
}

func (r *backWriter) abandon(c *checkpoint, failure error) error {
	r.drop(c)
	r.failed++
	r.abandoned = append(r.abandoned, c.dir)
	return fmt.Errorf("%w: %w", errFailed, failure)
}

// isAbandoned reports whether a change of a path, or of its checkpoint, has failed.
func (r *backWriter) isAbandoned(path string) bool {
	return slices.ContainsFunc(r.abandoned, func(p string) bool { return nspath.Within(path, p) })
}

// wanted returns all files that were confirmed.
func (r *backWriter) wanted() map[string][]byte {
	all := maps.Clone(r.files)
	for _, c := range r.checkpoints {
		for name, data := range c.files {
			all[c.dir+"/"+name] = data
		}
	}
	return all
}

// compare checks that the objects in the writer's directory are exactly what was confirmed, but for
// what it has abandoned. A directory may have an object too, whose path ends in a slash.
func (r *backWriter) compare(objects map[string]version) error {
	wanted := r.wanted()
	for path, data := range wanted {
		if got := objects[path]; got != versionOf(data) {
			return fmt.Errorf("%w: the bucket has %.4x at %s (zeros: no object), but %s was confirmed", errWrong, got, path, describe(data))
		}
	}
	for path := range objects {
		dir, isDir := strings.CutSuffix(path, "/")
		exists := isDir && (dir == r.dir || wanted[path+marker] != nil)
		if wanted[path] == nil && !exists && !r.isAbandoned(dir) {
			return fmt.Errorf("%w: the bucket has %s, which should be gone", errWrong, path)
		}
	}
	return nil
}
