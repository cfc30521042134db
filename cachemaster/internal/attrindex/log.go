package attrindex

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/manifest"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

const (
	// SaveRest is how many times as long as a save took the next one waits.
	SaveRest = 10
	// SaveTimeout bounds one save.
	SaveTimeout = 5 * time.Minute
	// stopTimeout bounds the save of a master that stops.
	stopTimeout = 2 * time.Second
	// maxLogged bounds the changes of one mount that its bucket lacks.
	maxLogged = 1 << 20
)

// LogDeps is what a Log is given.
type LogDeps struct {
	Apply  func(context.Context, fsm.Command) (fsm.Result, error)
	State  func() *fsm.State
	Logged func() (map[uint64][]json.RawMessage, error)
	// IndexOf returns nil for a mount that uses none.
	IndexOf func(fsm.Mount) *Index
	// AwaitMounts waits a while until the workers have a version of the mount table.
	AwaitMounts func(ctx context.Context, version uint64) []string
	Log         *slog.Logger
}

// Log keeps in Raft the lines that write-through has changed, until the buckets have them. An index is written whole,
// which would cost too much for each chmod. It is safe for concurrent use.
type Log struct {
	LogDeps

	wake chan struct{}

	mu      sync.Mutex
	unsaved map[uint64]int // counts the changes, by the IDs of the mounts
}

// NewLog starts nothing.
func NewLog(d LogDeps) *Log {
	return &Log{LogDeps: d, wake: make(chan struct{}, 1), unsaved: make(map[uint64]int)}
}

// Enter enters lines, which it takes over, in the index of a mount, and returns when they survive the leader. From then
// on all members know that the mount has an index, also if there are no lines.
func (g *Log) Enter(ctx context.Context, m fsm.Mount, x *Index, lines ...*manifest.Line) (err error) {
	now, _ := g.State().MountByID(m.ID)
	c := &fsm.LogAttributes{Mount: m.ID}
	if len(lines) > 0 {
		if err := cmp.Or(g.count(m.ID, 0), x.checkSaveable(lines)); err != nil {
			return err
		}
		for _, l := range lines { // first, so that a save has all that Raft had before it
			x.Set(l)
		}
		defer func() { _ = g.count(m.ID, 1) }() // last, so that another save follows
		c.Lines, err = json.Marshal(lines)
	}
	if err == nil && (len(lines) > 0 || !now.Indexed) {
		_, err = g.Apply(ctx, fsm.Command{LogAttributes: c})
	}
	if err == nil && !now.Indexed {
		g.AwaitMounts(ctx, g.State().MountsVersion)
	}
	return err
}

// count adds to the unsaved changes of a mount, and reports if they are too many.
func (g *Log) count(mount uint64, n int) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if n > 0 {
		g.unsaved[mount] += n
		await.Poke(g.wake)
	}
	if g.unsaved[mount] >= maxLogged {
		return errs.Errorf(errs.NoSpace, "the bucket has not taken the last %d changes of attributes", maxLogged).WithHint("the leader's log has the cause")
	}
	return nil
}

// TakeOver enters the lines that earlier leaders have not saved.
func (g *Log) TakeOver() {
	logged, _ := g.Logged() // damage stops the master
	for id, batches := range logged {
		_ = g.count(id, len(batches))
		x := g.indexOf(id)
		for _, batch := range batches {
			var lines []*manifest.Line
			if x != nil && json.Unmarshal(batch, &lines) == nil {
				for _, l := range lines {
					x.Set(l)
				}
			}
		}
	}
}

func (g *Log) indexOf(id uint64) *Index {
	if m, bound := g.State().MountByID(id); bound {
		return g.IndexOf(m)
	}
	return nil
}

// Run saves the indexes until ctx ends. This master leads.
func (g *Log) Run(ctx context.Context) {
	for failing := false; ; {
		select {
		case <-g.wake:
		case <-ctx.Done():
			return
		}
		began := time.Now()
		err := g.save(ctx)
		rest := max(SaveRest*time.Since(began), time.Second)
		if err != nil {
			if rest = time.Second; IsLasting(err) {
				rest = time.Minute
			}
			await.Poke(g.wake)
		}
		if err != nil && !failing && ctx.Err() == nil {
			g.Log.WarnContext(ctx, "other clusters will not see the newest modes, owners and times; retrying", "error", err)
		}
		failing = err != nil
		_ = wait.For(ctx, rest)
	}
}

// SaveAtStop tries to save what is logged, since no other master may follow.
func (g *Log) SaveAtStop(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	_ = g.save(ctx) // the next leader has the lines
}

// save has the buckets get what is logged, and then drops that.
func (g *Log) save(ctx context.Context) (failure error) {
	ctx, cancel := context.WithTimeout(ctx, SaveTimeout)
	defer cancel()
	g.mu.Lock()
	due := maps.Clone(g.unsaved)
	g.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(due)) {
		var err error
		upTo := g.State().Index
		if x := g.indexOf(id); x != nil {
			err = x.Save(ctx)
		}
		if err == nil {
			_, err = g.Apply(ctx, fsm.Command{LogAttributes: &fsm.LogAttributes{Mount: id, SavedUpTo: upTo}})
		}
		if failure = cmp.Or(failure, err); err == nil {
			g.mu.Lock()
			if g.unsaved[id] -= due[id]; g.unsaved[id] <= 0 {
				delete(g.unsaved, id)
			}
			g.mu.Unlock()
		}
	}
	return failure
}

// checkSaveable refuses new lines for an index that could not be written with them.
func (x *Index) checkSaveable(lines []*manifest.Line) error {
	x.mu.RLock()
	defer x.mu.RUnlock()
	switch {
	case !slices.ContainsFunc(lines, func(l *manifest.Line) bool { return l.Type != "" }):
		return nil
	case x.lines.bytes > maxBytes-maxBytes/64:
		return errs.Wrap(errTooLarge, "add to the attribute index", x.name)
	default:
		return errs.Wrap(x.unusable, "add to the attribute index", x.name)
	}
}
