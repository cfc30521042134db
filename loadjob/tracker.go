package loadjob

import (
	"context"
	"fmt"
	"sync"

	"millrace/block"
	"millrace/internal/errs"
)

// Result is the end of one item.
type Result struct {
	Number uint64
	Loaded int64 // bytes fetched for the item
	Cached int64 // bytes found in the cache; without an error, Loaded + Cached is the item's length
	Err    error // kinds NotFound and Stale mean that the file is gone
	// Written says that the file counts as loaded even if it is empty.
	Written bool
}

// file is what the items of one file share. After Plan made it, it belongs to
// the Tracker.
type file struct {
	cursor Cursor
	id     block.FileID
	length int64
	left   int64 // items that are not done
	loaded int64 // bytes
	cached int64 // bytes
	failed bool
	gone   bool
	noRoom bool
	bare   bool   // it counts as loaded without a byte
	place  uint64 // see Failure.Place; 0 until it is added
	before int64  // names that failed to be listed between the file before and this one
}

// sums returns what a file that is done adds to the sums of files and bytes.
func (f *file) sums() (files, bytes Sums) {
	files = Sums{Listed: 1}
	bytes = Sums{Listed: f.length, Loaded: f.loaded, AlreadyCached: f.cached}
	rest := f.length - f.loaded - f.cached
	switch {
	case f.failed:
		files.Failed, bytes.Failed = 1, rest
	case f.gone:
		files.Gone, bytes.Gone = 1, rest
	case f.noRoom:
		files.NoRoom, bytes.NoRoom = 1, rest
	case f.loaded > 0, f.bare:
		files.Loaded = 1
	default:
		files.AlreadyCached = 1
	}
	return files, bytes
}

// Tracker keeps the sums and the cursor of one running job. It is a pure
// state machine, safe for concurrent use.
type Tracker struct {
	paths  int
	window int
	fill   bool
	fail   func(Failure)

	mu     sync.Mutex
	cursor Cursor
	added  uint64 // files
	files  Sums   // of the files that the cursor has passed
	bytes  Sums
	ahead  [2]Sums          // files and bytes of what is listed behind the cursor, live
	open   map[uint64]*Item // items that are not done
	queue  []*file          // listed and not passed, in order
	behind int64            // names that failed to be listed behind the last file
	first  string           // the first failure
	ended  bool             // the listing has
	err    error            // of the listing
	freed  chan struct{}    // closed and replaced when an item leaves the window

	recheck *Recheck  // nil: versions are not remembered
	frozen  *Progress // the last Snapshot before the first pass of recheck
}

// NewTracker makes the tracker of a job that starts, or goes on from what was
// committed of it. fail is told of each file that fails, once, and of each name
// that cannot be listed; it must be fast and not call the tracker.
func NewTracker(job Job, cfg Config, fail func(Failure)) *Tracker {
	return &Tracker{
		paths: len(job.Paths) + len(job.Patterns), fill: job.Options.Fill, window: max(cfg.Window, 1), fail: fail,
		cursor: job.Cursor, files: job.Files, bytes: job.Bytes, first: job.Error,
		open: make(map[uint64]*Item), freed: make(chan struct{}),
	}
}

// Wait returns when the window has space for another item, or ctx's error when that ends first.
func (t *Tracker) Wait(ctx context.Context) error {
	for {
		t.mu.Lock()
		freed, full := t.freed, t.full()
		t.mu.Unlock()
		if !full {
			return ctx.Err()
		}
		select {
		case <-freed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// full reports whether the window is full. It never is while no item is open: the one file in
// the queue may need items that were not added yet.
func (t *Tracker) full() bool {
	return len(t.open) > 0 && len(t.open)+len(t.queue) >= t.window
}

// Add enters an item. Items are added in the order in which Plan emits them,
// each before it is given to a worker.
func (t *Tracker) Add(item *Item) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := item.file
	t.open[item.Number] = item
	if f.place > 0 {
		return
	}
	t.added++
	f.place = t.added
	f.before, t.behind = t.behind, 0
	t.queue = append(t.queue, f)
	t.ahead[0].Listed++
	t.ahead[1].Listed += f.length
}

// Fail enters a name that cannot be listed, at its place between the items that
// are added. The cursor passes it together with the next file: a leader that
// goes on from the cursor is told of it again, and counts it once.
func (t *Tracker) Fail(f Failure) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unlistable(f)
}

// unlistable is Fail with mu held.
func (t *Tracker) unlistable(f Failure) {
	if !f.LeftOut() {
		t.behind++
		t.ahead[0] = t.ahead[0].Add(unlisted(1))
	}
	f.Place = t.added + 1
	t.failed(f)
}

// failed passes a failure on. mu is held.
func (t *Tracker) failed(f Failure) {
	if t.first == "" && !f.LeftOut() {
		t.first = f.String()
	}
	t.fail(f)
}

// Done enters the end of an item, and reports whether it was waited for:
// further results of an item count nothing.
func (t *Tracker) Done(r Result) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	item, ok := t.open[r.Number]
	if !ok {
		return false
	}
	delete(t.open, r.Number)
	f, length := item.file, item.Extent().Length
	if r.Loaded < 0 || r.Cached < 0 || r.Loaded+r.Cached > length || (r.Err == nil && r.Loaded+r.Cached != length) {
		r.Err = errs.E(errs.Internal, "load", "", fmt.Errorf("%d bytes loaded and %d found of %d", r.Loaded, r.Cached, length))
		r.Loaded, r.Cached = 0, 0
	}
	f.left--
	f.bare = f.bare || r.Written
	f.loaded += r.Loaded
	f.cached += r.Cached
	t.ahead[1].Loaded += r.Loaded
	t.ahead[1].AlreadyCached += r.Cached
	switch kind := errs.KindOf(r.Err); {
	case r.Err == nil:
	case (kind == errs.NotFound || kind == errs.Stale) && !t.recheck.full():
		f.gone = true
	case kind == errs.NoSpace && t.fill:
		f.noRoom = true
	case !f.failed:
		f.failed = true
		t.failed(Failure{Path: f.cursor.After, Err: AsFailure(r.Err), Place: f.place})
	}
	if f.left == 0 {
		t.fileDone(f)
	}
	close(t.freed)
	t.freed = make(chan struct{})
	return true
}

// Replace makes an item that is a whole file, and that no worker has, stand for another version.
func (t *Tracker) Replace(item *Item, version *block.Ticket) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ahead[1].Listed += version.Length - item.file.length
	item.file.id, item.file.length = version.FileID, version.Length
	item.Ticket, item.BlockCount = version, uint32(version.Geometry().Blocks())
}

// Removed enters files that a copy removes from its target; negative numbers take some back.
func (t *Tracker) Removed(files, bytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.files.Removed += files
	t.bytes.Removed += bytes
}

// fileDone counts a file whose items are all done, and passes the cursor over
// every file that has none before it left.
func (t *Tracker) fileDone(f *file) {
	t.recheck.remember(f)
	files, bytes := f.sums()
	files.Listed = 0 // listed and loaded bytes were counted as they came
	t.ahead[0] = t.ahead[0].Add(files)
	t.ahead[1] = t.ahead[1].Add(Sums{Failed: bytes.Failed, Gone: bytes.Gone, NoRoom: bytes.NoRoom})
	for len(t.queue) > 0 && t.queue[0].left == 0 {
		files, bytes := t.queue[0].sums()
		files = files.Add(unlisted(t.queue[0].before))
		t.cursor = t.queue[0].cursor
		t.files, t.bytes = t.files.Add(files), t.bytes.Add(bytes)
		t.ahead[0], t.ahead[1] = t.ahead[0].sub(files), t.ahead[1].sub(bytes)
		t.queue[0] = nil
		t.queue = t.queue[1:]
	}
}

// unlisted returns what n names that failed to be listed add to the sums.
func unlisted(n int64) Sums { return Sums{Listed: n, Failed: n} }

func (s Sums) sub(o Sums) Sums {
	return s.Add(Sums{-o.Listed, -o.Loaded, -o.AlreadyCached, -o.Failed, -o.Gone, -o.NoRoom, -o.Removed})
}

// Planned says that the listing has ended, by err or, if that is nil, at its
// end.
func (t *Tracker) Planned(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended, t.err = true, err
}

// Snapshot returns what may be committed: the cursor, and the sums of the
// files that it has passed. The passes of a Recheck do not change it.
func (t *Tracker) Snapshot() Progress {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.frozen != nil {
		return *t.frozen
	}
	return t.progress(t.files, t.bytes)
}

// Live returns the sums of everything listed and done so far, for watchers.
// They go back to those of Snapshot when a leader takes over.
func (t *Tracker) Live() Progress {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.progress(t.files.Add(t.ahead[0]), t.bytes.Add(t.ahead[1]))
}

// Idle reports whether the listing has ended and every item is done.
func (t *Tracker) Idle() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.idle()
}

// idle is Idle with mu held. A planning that was ended by its emit function may
// leave a file in the queue of which some items were never added.
func (t *Tracker) idle() bool { return t.ended && len(t.open) == 0 }

// Lose enters what was loaded, or found in the cache, and is not there any more,
// after the tracker was idle: so many files and bytes. f says which file it is,
// or has no path where they have no names. Of a file that had failed before only
// the bytes are entered.
func (t *Tracker) Lose(f Failure, files, bytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.files, t.bytes = t.files.lose(files, t.fill), t.bytes.lose(bytes, t.fill)
	switch {
	case files == 0, t.fill:
	case f.Path != "":
		t.failed(f)
	case t.first == "":
		t.first = f.Reason()
	}
}

// lose moves n from what is cached to what failed or, with fill, did not fit.
func (s Sums) lose(n int64, fill bool) Sums {
	n = min(n, s.Loaded+s.AlreadyCached)
	loaded := min(n, s.Loaded)
	s = s.Add(Sums{Loaded: -loaded, AlreadyCached: loaded - n})
	if fill {
		return s.Add(Sums{NoRoom: n})
	}
	return s.Add(Sums{Failed: n})
}

// Finished returns the last progress, with a final state, once the tracker is
// idle; false before. The caller sets when.
func (t *Tracker) Finished() (Progress, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.idle() {
		return Progress{}, false
	}
	p := t.progress(t.files.Add(unlisted(t.behind)), t.bytes)
	switch {
	case t.err != nil:
		p.State, p.Error = Failed, t.err.Error()
	case p.Files.Failed > 0:
		p.State = Failed
		p.Error = fmt.Sprintf("%d of %d files failed; the first: %s", p.Files.Failed, p.Files.Listed, t.first)
	default:
		p.State, p.Error, p.Cursor = Succeeded, "", Cursor{PathIndex: t.paths}
	}
	return p, true
}

func (t *Tracker) progress(files, bytes Sums) Progress {
	p := Progress{Cursor: t.cursor, Files: files, Bytes: bytes, State: Planning, Error: t.first, Passed: t.added - uint64(len(t.queue))}
	if t.ended || t.frozen != nil {
		p.State = Running
	}
	return p
}

// Outstanding returns how many items are not done and how many files the
// cursor has not passed.
func (t *Tracker) Outstanding() (items, files int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.open), len(t.queue)
}
