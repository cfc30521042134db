package namespace

import (
	"context"
	"path"
	"strings"
	"sync"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/internal/changes"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// origin says where and when an answer was asked for.
type origin struct {
	root  string // the path of the under-store mount
	index uint64 // applied before the under-store was asked
	wrote uint64 // the stamp of the last write before that
	at    time.Time
}

// origin returns that of a question that is asked now.
func (n *Namespace) origin(m fsm.Mount, index uint64) origin {
	return origin{root: string(m.Path), index: index, wrote: n.cache.invalidated.written.Last(), at: n.now()}
}

// invalidated is what the log of invalidations said, stamped with the applied index, and what
// was written, stamped with a count. It is safe for concurrent use.
type invalidated struct {
	reading sync.Mutex
	record  changes.Record

	writing sync.Mutex
	written changes.Record
	touched changes.Record // the directories that writes changed, with the stamps of written
	expired changes.Record // what Expire was called for, with the stamps of written
}

// Expire makes the next lookup or listing of p ask the under-store; with recursive, also those
// below p. Clients are not told, so listings are still compared with the expired answers.
func (n *Namespace) Expire(p string, recursive bool) error {
	if err := CheckPath(p); err != nil {
		return err
	}
	paths, trees := []string{p}, []string(nil)
	if recursive {
		paths, trees = nil, paths
	}
	d := &n.cache.invalidated
	d.writing.Lock()
	defer d.writing.Unlock()
	d.written.Add(d.written.Last()+1, nil, nil)
	d.expired.Add(d.written.Last(), paths, trees)
	return nil
}

// catchUp takes in the invalidations of a state, and returns it. Every state passes through
// here before it is used, so that no answer comes with an index whose invalidations it ignores.
func (d *invalidated) catchUp(st *fsm.State) *fsm.State {
	last := st.Notices.Last()
	if last <= d.record.Last() {
		return st
	}
	d.reading.Lock()
	defer d.reading.Unlock()
	if from := d.record.Last(); from < last {
		paths, trees := st.Notices.ForeignSince(from)
		d.record.Add(last, paths, trees)
	}
	return st
}

// within reports whether rel, or anything below it, was invalidated, written or expired after o.
func (d *invalidated) within(o origin, rel string) bool { return d.outdates(o, rel, 0) }

// retimed reports whether a write that gave the directory rel a new time followed o.
func (d *invalidated) retimed(o origin, rel string) bool {
	return overtakes(&d.touched, o.wrote, o.root, rel, ufs.Dir)
}

// outdates reports whether the answer that rel is of a type, which is 0 for nothing, must
// no longer be given.
func (d *invalidated) outdates(o origin, rel string, is ufs.Type) bool {
	return d.announced(o, rel, is) || overtakes(&d.expired, o.wrote, o.root, rel, is)
}

// announced is outdates for the changes that clients are told of too.
func (d *invalidated) announced(o origin, rel string, is ufs.Type) bool {
	return overtakes(&d.record, o.index, o.root, rel, is) || overtakes(&d.written, o.wrote, o.root, rel, is)
}

// overtakes reports whether r has a change of rel after a stamp. A directory stays one while
// its files come and go.
func overtakes(r *changes.Record, stamp uint64, root, rel string, is ufs.Type) bool {
	switch {
	case stamp >= r.Last():
		return false
	case is == ufs.Dir:
		return r.At(Absolute(root, rel), stamp)
	default:
		return r.Within(Absolute(root, rel), stamp)
	}
}

// emptiedTimeout bounds the lookups of one call of Emptied.
const emptiedTimeout = 2 * time.Second

// Emptied returns the directories that may have gone with the removed paths, as those
// of an object store do with their last object. One that cannot be looked up in time
// is among them.
func (n *Namespace) Emptied(ctx context.Context, removed []string) []string {
	ctx, cancel := context.WithTimeout(ctx, emptiedTimeout)
	defer cancel()
	var gone []string
	seen := make(map[string]bool)
	for _, p := range removed {
		for dir := range changes.Upward(path.Dir(p)) {
			if seen[dir] {
				break
			}
			seen[dir] = true
			if ctx.Err() == nil {
				if f, err := n.Stat(ctx, dir, true); err == nil && f.Info.Type == ufs.Dir {
					break
				}
			}
			gone = append(gone, dir)
		}
	}
	return gone
}

// ObjectPaths returns where an object of S3 is in the namespace: at one path for each
// under-store mount that shows it. dir says that its key marks a directory.
func ObjectPaths(st *fsm.State, bucket, key string) (paths []string, dir bool) {
	name := strings.TrimSuffix(strings.TrimSuffix(key, "/"), "_$folder$")
	uri := ufskind.S3().URI(bucket, name)
	for _, m := range st.Mounts {
		rel, ok := strings.CutPrefix(uri, strings.TrimRight(m.URI, "/")+"/")
		if !ok || rel == "" {
			continue
		}
		p := Absolute(string(m.Path), rel)
		if shown, _, _ := resolve(st, p); shown.ID == m.ID && CheckPath(p) == nil {
			paths = append(paths, p)
		}
	}
	return paths, name != key
}
