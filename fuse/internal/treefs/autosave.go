package treefs

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/client"
)

// Commits for which no program has asked: by time, and when the mount ends.

const (
	// saveAfter is how long the changes of an open file stay uncommitted.
	saveAfter = 10 * time.Second
	// saveAtEnd bounds their commits when the mount ends.
	saveAtEnd = 5 * time.Second
	maxSaving = 64 // at a time

	// A log grows by writes below maxLogWrite, in at least minLogSeconds different seconds.
	maxLogWrite   = 64 << 10
	minLogSeconds = 3
	// maxDisplacedObject bounds the old version of a log under write-back, which may have to be downloaded to be kept.
	maxDisplacedObject = 256 << 20
)

// pace tells a log from a checkpoint by its last writes.
type pace struct {
	seconds int
	last    int64 // of those, in Unix time
}

func (p *pace) note(atEnd bool, length int, now time.Time) {
	if !atEnd || length >= maxLogWrite {
		*p = pace{}
	} else if now.Unix() != p.last {
		*p = pace{p.seconds + 1, now.Unix()}
	}
}

func (p *pace) isLog() bool { return p.seconds >= minLogSeconds }

// maySave reports whether a node that has unsaved changes is committed by time. io is held.
func (n *node) maySave() bool {
	n.mu.Lock()
	awaited := n.unsaved.awaited
	n.mu.Unlock()
	d := n.open.draft
	switch emptied, pending := d.Rewriting(); {
	case d.Err() != nil, d.Outgrown():
		return false
	case awaited:
		return true
	case n.isRemoved():
		return false
	default:
		return !emptied || pending && d.pace.isLog() && (!n.back || n.version.Size <= maxDisplacedObject)
	}
}

// saveNow has a node committed for which another mount waits. It does not block.
func (t *FS) saveNow(n *node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.unsaved != nil {
		n.unsaved.awaited = true
	}
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// run commits the files that stay open, until ctx ends. One that is slow holds up no other.
func (t *FS) run(ctx context.Context) {
	var all errgroup.Group
	var saving sync.Map
	all.SetLimit(maxSaving)
	defer all.Wait() //nolint:errcheck // none fails
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-t.wake:
		}
		for _, n := range t.nodes.unsaved(func(n *node) bool { return n.unsaved.awaited || time.Now().After(n.unsaved.due) || n.isOlder(n.latest) }) {
			if _, busy := saving.LoadOrStore(n, nil); !busy {
				all.Go(func() error {
					defer saving.Delete(n)
					t.Req.Gate.Do(func() { n.whileUnsaved(t.saveByTime) })
					return nil
				})
			}
		}
	}
}

// whileUnsaved calls f with io held, unless all is committed by then.
func (n *node) whileUnsaved(f func(*node)) {
	n.io.Lock()
	defer n.io.Unlock()
	if n.unsaved != nil {
		f(n)
	}
}

func (t *FS) saveByTime(n *node) {
	if d := n.open.draft; time.Since(d.refused) >= saveAfter && d.Paused() == nil {
		t.save(n)
	}
}

// save logs a failure, which the next call of a program gets too.
func (t *FS) save(n *node) {
	if n.maySave() {
		t.commit(n, byMount)
	} else if n.open.draft.rewrites() { // the commit of another writer may have ended that
		t.follow(n)
	}
}

// cutOff ends the commits that still wait a moment after ctx has ended.
func (t *FS) cutOff(ctx context.Context) {
	<-ctx.Done()
	select {
	case <-t.writing.Done():
	case <-time.After(saveAtEnd):
		t.stopWriting()
	}
}

// End commits what programs have written that were cut off. A file that they were rewriting keeps its
// old version, unless it is a log.
func (t *FS) End() {
	defer t.stopWriting()
	for _, step := range []func(*node){t.save, t.endDraft} {
		var all errgroup.Group
		all.SetLimit(maxSaving)
		for _, n := range t.nodes.unsaved(func(*node) bool { return true }) {
			all.Go(func() error {
				n.whileUnsaved(step)
				return nil
			})
		}
		_ = all.Wait() // none fails
	}
}

// endDraft keeps a rewrite for recovery.
func (t *FS) endDraft(n *node) {
	d := n.open.draft
	defer d.Abort()
	switch {
	case n.isRemoved(), d.Size() == 0:
	case t.putAside(n):
		t.Log.Warn("the mount ended while a file was rewritten, which keeps its old version; `millrace recovery ls` has the new bytes", slog.String("path", n.path()))
	default:
		t.Log.Warn("the mount ended while a file was written; what was not closed or synced is lost", slog.String("path", n.path()))
	}
}

// putAside reports whether it has made a recovery file of a rewrite.
func (t *FS) putAside(n *node) bool {
	d := n.open.draft
	err := d.Ready()
	_, pending := d.Rewriting()
	return err == nil && pending && !d.Outgrown() && t.Leader.Commit(d.Writer, client.CommitOptions{Aside: true}) == nil
}
