package loadjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"

	"millrace/internal/errs"
)

const (
	// maxReloads is how many times a job loads the new versions of replaced files.
	maxReloads = 3
	// maxVersions bounds the cached files whose version a job remembers, at 40 bytes each. A
	// tenth more is allowed for files that were gone.
	maxVersions = 1 << 20
)

// errKeepsChanging is why a file fails that is still not cached after the last reload.
var errKeepsChanging = errs.E(errs.Stale, "", "", errors.New("it kept changing while the job ran, or workers see another version than the leader")).
	WithHint("load it when it is no longer written")

// version is what a Tracker has counted for one file.
type version struct {
	path                   uint64 // hash
	id                     uint32 // hash of the file ID
	gone                   bool
	void                   bool // it is loaded anew, or has failed
	length, loaded, cached int64
}

// Recheck finds the files that were replaced since a Tracker counted them, by listing the
// job again. It takes their old versions out of the sums and plans the new ones. Files
// that were added meanwhile are not the job's. It is guarded by the lock of its tracker.
type Recheck struct {
	t     *Tracker
	job   Job
	seed  maphash.Seed
	limit int // maxVersions

	versions []version // in the order of their path hashes from the first pass on
	partial  bool      // the sums count files that are not in versions
	missed   bool      // one of those may have been replaced
	passes   int
	reloaded bool // the last pass found a replaced file
	failing  bool // the job had a failure before this pass
}

// NewRecheck makes t, the new tracker of job, remember the versions that it counts.
func NewRecheck(job Job, t *Tracker) *Recheck {
	job.Cursor = Cursor{}
	t.recheck = &Recheck{t: t, job: job, seed: maphash.MakeSeed(), limit: maxVersions, partial: job.Files.Listed > 0, missed: job.Files.Gone > 0}
	return t.recheck
}

// Next reports whether another pass is needed, when the tracker is idle. If so, the
// tracker waits for a call of Plan to end. A job that fetched nothing needs no pass: it
// took no longer than one.
func (c *Recheck) Next() bool {
	t := c.t
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.err != nil || c.passes > 0 && !c.reloaded {
		return false
	}
	if c.passes == 0 {
		if o := &c.job.Options; o.MetadataOnly || t.files.Loaded+t.files.Gone == 0 && !o.Verify {
			return false
		}
		slices.SortFunc(c.versions, func(a, b version) int { return cmp.Compare(a.path, b.path) })
		t.frozen = new(t.progress(t.files, t.bytes))
	}
	c.passes++
	c.reloaded, c.failing, t.ended = false, t.files.Failed+t.behind > 0, false
	return true
}

// Plan is the package's Plan for one pass: it emits the items of replaced files alone.
func (c *Recheck) Plan(ctx context.Context, src Source, emit func(*Item) error) error {
	p := planner{job: c.job, scope: c.job.Scope(), src: src, emit: emit, fail: c.unlisted, wanted: c.wanted}
	return p.plan(ctx)
}

// Missed reports whether a file may have been replaced whose version is not remembered,
// since another leader counted it or there were too many. Only going over all files again
// loads it.
func (c *Recheck) Missed() bool {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	return c.missed
}

// Outdated reports whether a version of a file is known not to be the one that the job
// counts as cached.
func (c *Recheck) Outdated(path string, fileID []byte) bool {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	v := c.find(path)
	return v != nil && (v.gone || v.void || v.id != c.hashID(fileID))
}

func (c *Recheck) hashID(id []byte) uint32 { return uint32(maphash.Bytes(c.seed, id)) }

// find returns what is remembered of a file; nil if nothing, and before the first pass.
func (c *Recheck) find(path string) *version {
	i, ok := slices.BinarySearchFunc(c.versions, maphash.String(c.seed, path), func(v version, h uint64) int { return cmp.Compare(v.path, h) })
	if !ok || c.passes == 0 {
		return nil
	}
	return &c.versions[i]
}

// full reports whether another file that is gone could not be remembered. c may be nil.
func (c *Recheck) full() bool {
	return c != nil && c.passes == 0 && len(c.versions) >= c.limit+c.limit/10
}

// remember notes a file whose items are all done. c may be nil.
func (c *Recheck) remember(f *file) {
	if c == nil || f.bare || f.failed || f.noRoom && !f.gone {
		return
	}
	v := version{path: maphash.String(c.seed, f.cursor.After), id: c.hashID(f.id[:]), gone: f.gone, length: f.length, loaded: f.loaded, cached: f.cached}
	switch {
	case c.passes > 0:
		*c.find(f.cursor.After) = v // a pass plans only what it finds
	case len(c.versions) < c.limit || f.gone:
		c.versions = append(c.versions, v)
	default:
		c.partial = true
	}
}

// wanted reports whether a listed file is to be loaded again.
func (c *Recheck) wanted(e *FileEntry) bool {
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	switch v := c.find(e.Path); {
	case v == nil:
		c.missed = c.missed || c.partial && e.Modified.After(c.job.Started)
	case v.void, !v.gone && v.id == c.hashID(e.Ticket.FileID[:]):
	case c.passes > maxReloads:
		c.fail(v, Failure{Path: e.Path, Err: errKeepsChanging})
	default:
		c.retract(v)
		c.reloaded = true
		return true
	}
	return false
}

// unlisted takes what a pass cannot list. Nobody knows then whether it is cached.
func (c *Recheck) unlisted(f Failure) {
	kind := errs.KindOf(f.Err)
	if f.LeftOut() || kind == errs.NotFound {
		return
	}
	f.Err = fmt.Errorf("could not check for a newer version: %w", f.Err)
	c.t.mu.Lock()
	defer c.t.mu.Unlock()
	switch v := c.find(f.Path); {
	case v != nil && !v.void:
		c.fail(v, f)
	case v == nil && !c.failing && kind != errs.Busy: // neither named before, nor a new file that is open
		c.t.unlistable(f)
	}
}

// retract takes a version out of the sums.
func (c *Recheck) retract(v *version) {
	files, bytes := (&file{length: v.length, loaded: v.loaded, cached: v.cached, gone: v.gone}).sums()
	c.t.files, c.t.bytes, v.void = c.t.files.sub(files), c.t.bytes.sub(bytes), true
}

// fail counts a file as failed that was counted otherwise.
func (c *Recheck) fail(v *version, f Failure) {
	c.retract(v)
	files, bytes := (&file{length: v.length, failed: true}).sums()
	c.t.files, c.t.bytes = c.t.files.Add(files), c.t.bytes.Add(bytes)
	f.Place = c.t.added + 1 // behind what is committed
	c.t.failed(f)
}
