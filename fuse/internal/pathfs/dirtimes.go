package pathfs

import (
	"path"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/client"
	"millrace/fuse/internal/packtime"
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
	made packtime.Stamp // when it did

	mu      sync.Mutex
	shown   packtime.Stamp
	masters packtime.Stamp // their latest time
	arrived bool           // their time of our change has
}

// follow takes in a time of the masters, and returns the one to show.
func (o *ownTime) follow(masters packtime.Stamp) packtime.Stamp {
	o.mu.Lock()
	defer o.mu.Unlock()
	if masters > o.masters && masters != o.made { // which touch has put into the node
		if o.arrived || masters < o.made-packtime.Stamp(sameChange) {
			o.shown += packtime.Stamp(touchStep)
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
	at := own.Time()
	if own < v.mtime || v.Attr.IsKept() && (v.mtime < own-packtime.Stamp(sameChange) || time.Since(at) > touchedFor) {
		return v
	}
	return v.with(client.AttrChange{MTime: &at}, at)
}

// add enters a change of the directory p, whose node had the time was.
func (t touchedDirs) add(p string, at, was packtime.Stamp) {
	if o, ok := t.Peek(p); ok && was == o.made { // that is ours, not the masters'
		o.mu.Lock()
		was = o.masters
		o.mu.Unlock()
	}
	t.Add(p, &ownTime{made: at, shown: at, masters: was})
}

// touch gives a directory the current time.
func (w *Through) touch(dir *node) {
	now := time.Now()
	v, _ := w.table.state(dir)
	if !v.Attr.IsKept() {
		now = max(packtime.StampOf(now), w.touched.show(dir.path(), v.version).mtime+packtime.Stamp(touchStep)).Time()
	}
	w.table.amend(dir, client.AttrChange{MTime: &now})
	w.touched.add(dir.path(), packtime.StampOf(now), v.mtime)
}

// touchDirOf touches the directory of a file that was stored, which the kernel does not expect.
func (w *Through) touchDirOf(file *node) {
	for _, n := range w.table.nodesAt(path.Dir(file.path())) {
		if n.dir && !file.removed.Load() {
			w.touch(n)
			w.Kernel.DropAttr(n.id)
		}
	}
}
