package fuse

import (
	"path"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/client"
)

// A directory that this mount changes shows the time of that at once, by this host's clock
// and without a call to a master. The masters' time of the same change is a little earlier.
// It does not replace ours when it arrives: the time would go backwards, and tar would
// report a directory that changed while it was read. If our clock is ahead, the masters'
// times of later changes are earlier than ours too. Each of these advances ours by a step.

const (
	// maxTouched bounds the directories whose last change by this mount is remembered.
	maxTouched = 16 << 10
	// touchStep is the least by which a change advances the time of a directory.
	touchStep = time.Microsecond
	// The masters' time counts as that of our change only if it is at most sameChange earlier.
	// That of a file system may be set to anything, and is shown after touchedFor in any case.
	sameChange = 2 * time.Second
	touchedFor = time.Minute
)

// ownTime is the time of a directory that this mount has changed.
type ownTime struct {
	made stamp // when it did

	mu      sync.Mutex
	shown   stamp
	masters stamp // their latest time
	arrived bool  // their time of our change has
}

// follow takes in a time of the masters, and returns the one to show.
func (o *ownTime) follow(masters stamp) stamp {
	o.mu.Lock()
	defer o.mu.Unlock()
	if masters > o.masters && masters != o.made { // which touch has put into the node
		if o.arrived || masters < o.made-stamp(sameChange) {
			o.shown += stamp(touchStep)
		}
		o.masters, o.arrived = masters, true
	}
	return o.shown
}

// touchedDirs has the times at which this mount last changed directories, by path.
type touchedDirs struct{ *lru.Cache[string, *ownTime] }

func newTouchedDirs() touchedDirs {
	c, _ := lru.New[string, *ownTime](maxTouched) // fails for a size below one only
	return touchedDirs{c}
}

// show returns v, which the masters said of the directory p, with our own change.
func (t touchedDirs) show(p string, v version) version {
	o, ok := t.Peek(p)
	if !ok {
		return v
	}
	own := o.follow(v.mtime)
	at := own.time()
	if own < v.mtime || v.attr != nil && (v.mtime < own-stamp(sameChange) || time.Since(at) > touchedFor) {
		return v
	}
	return v.with(client.AttrChange{MTime: &at}, at)
}

// add enters a change of the directory p, whose node had the time was.
func (t touchedDirs) add(p string, at, was stamp) {
	if o, ok := t.Peek(p); ok && was == o.made { // that is ours, not the masters'
		o.mu.Lock()
		was = o.masters
		o.mu.Unlock()
	}
	t.Add(p, &ownTime{made: at, shown: at, masters: was})
}

// touch gives a directory the current time.
func (w *writable) touch(dir *node) {
	now := time.Now()
	v, _ := w.table.state(dir)
	if v.attr == nil {
		now = max(stampOf(now), w.touched.show(dir.path(), v.version).mtime+stamp(touchStep)).time()
	}
	w.table.amend(dir, client.AttrChange{MTime: &now})
	w.touched.add(dir.path(), stampOf(now), v.mtime)
}

// touchDirOf touches the directory of a file that was stored, which the kernel does not expect.
func (w *writable) touchDirOf(file *node) {
	for _, n := range w.table.nodesAt(path.Dir(file.path())) {
		if n.dir && !file.removed.Load() {
			w.touch(n)
			w.pass.dropAttr(n)
		}
	}
}
