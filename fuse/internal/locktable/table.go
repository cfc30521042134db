// Package locktable owns the flock(2) and fcntl(2) locks of one mount. It decides among the mount's
// own programs, and has the masters decide among mounts for the files that those share. It knows
// neither the kernel nor how files are read and written.
//
// Invariants:
//   - A lock of a shared file is granted only after the masters have it, or a claim that covers it. They may have
//     more than the table for a moment, after a call whose outcome is unknown; Run takes that back.
//   - The locks of a file change one at a time, each with the refresh or commit that goes with it.
//   - A lock is lost when the session in which it was set has ended. It still excludes the mount's
//     other programs until its holder unlocks or closes, and is never set again.
package locktable

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/ledger"
	"millrace/internal/wait"
)

const (
	// tendEvery is how often Run does its work.
	tendEvery = time.Second
	// maxResent bounds the calls of Run or Close at a time.
	maxResent = 64
)

// ErrLost is the error of a descriptor whose lock was lost.
var ErrLost error = errs.E(errs.Unknown, "", "", errors.New("a file lock was lost, because the masters did not hear from this mount in time")).
	WithHint("start the program again; check this host, and its network to the masters")

// Cluster keeps the locks of shared files; see client.Locker.
type Cluster interface {
	Session() uint64
	Set(ctx context.Context, l client.Lock, fence uint64) (in uint64, conflict *client.LockRange, err error)
	Test(ctx context.Context, l client.Lock, wait bool) (*client.LockRange, error)
	WasRemoved(ctx context.Context, path string) (bool, error)
}

// Key identifies a file, whatever its version.
type Key struct {
	Inode   uint64 // in a tree; else 0
	Path    string // of another file
	Removal uint32 // 0 while it has that path; else which removal took it away
}

// Table has the open files on which a lock was asked for, so the kernel's limits on descriptors
// bound it. It is safe for concurrent use.
type Table struct {
	Ledger *ledger.Ledger // may be nil

	life      context.Context //nolint:containedctx // of the mount: a change needs its outcome, even if its program is killed
	cluster   Cluster
	log       *slog.Logger
	unwatched sync.Once
	inUse     atomic.Int64 // the length of files
	losses    atomic.Uint64

	mu       sync.Mutex // also guards the files and their holders
	files    map[Key]*File
	sessions map[uint64]map[*holder]struct{} // who holds something in the cluster
	unsure   map[*holder]struct{}            // the masters may have other ranges for them
	waiting  map[uint64]*waiter              // by their owners, for locks of fcntl(2)
	watched  map[watchKey]*watch
}

// New returns an empty table. cluster may be nil if no file is shared.
func New(life context.Context, cluster Cluster, log *slog.Logger) *Table {
	return &Table{
		life: life, cluster: cluster, log: log, watched: map[watchKey]*watch{},
		files: map[Key]*File{}, sessions: map[uint64]map[*holder]struct{}{}, unsure: map[*holder]struct{}{}, waiting: map[uint64]*waiter{},
	}
}

// Empty reports whether no open file has asked for a lock. It costs next to nothing.
func (t *Table) Empty() bool { return t.inUse.Load() == 0 }

// Join returns the locks of a file, which stay the same until Leave. With shared they hold across
// mounts.
func (t *Table) Join(key Key, shared bool) *File {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.files[key]
	if f == nil {
		f = t.newFile(key)
		t.files[key] = f
		t.inUse.Add(1)
	}
	f.users++
	f.shared = f.shared || shared && t.cluster != nil
	return f
}

func (t *Table) newFile(key Key) *File {
	return &File{t: t, key: key, turn: make(chan struct{}, 1), holders: map[Owner]*holder{}}
}

// Leave is the reverse of Join.
func (f *File) Leave() {
	t := f.t
	t.mu.Lock()
	defer t.mu.Unlock()
	if f.users--; f.users > 0 {
		return
	}
	if t.inUse.Add(-1); t.files[f.key] == f {
		delete(t.files, f.key)
	}
}

// Find returns the locks of a file; nil if nobody has joined them.
func (t *Table) Find(key Key) *File {
	if t.Empty() {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.files[key]
}

// WasRemoved is client.Locker.WasRemoved, for a file whose locks hold across mounts.
func (t *Table) WasRemoved(path string) (bool, error) { return t.cluster.WasRemoved(t.life, path) }

// Rekey has the locks of a file follow it to a key that is free.
func (t *Table) Rekey(from, to Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f := t.files[from]; f != nil {
		delete(t.files, from)
		f.key, t.files[to] = to, f
		f.record()
	}
}

// Held returns how many locks the mount has in the cluster.
func (t *Table) Held() (n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, holders := range t.sessions {
		n += len(holders)
	}
	return n
}

// Losses returns how many locks were lost so far.
func (t *Table) Losses() uint64 { return t.losses.Load() }

// Run reports lost locks, frees those of ended processes, and corrects those that the masters may have
// wrong, until ctx ends. It has do run each round.
func (t *Table) Run(ctx context.Context, do func(func())) {
	for err := ctx.Err(); err == nil; err = wait.For(ctx, tendEvery) {
		do(func() { t.tend(ctx) })
	}
}

func (t *Table) tend(ctx context.Context) {
	t.freeExited(ctx)
	t.mu.Lock()
	for h := range t.lost() {
		t.report(h)
	}
	unsure := slices.Collect(maps.Keys(t.unsure))
	t.mu.Unlock()
	inTurn(ctx, unsure, func(h *holder) { // after a failure it stays unsure
		if h.late != nil {
			_ = h.finishUnlock()
		} else {
			_, _ = h.publish(ctx, h.ranges)
		}
	})
}

// Close frees the locks of programs that were cut off, as far as the masters answer before ctx ends.
// The others end with the client's session.
func (t *Table) Close(ctx context.Context) {
	t.mu.Lock()
	for _, w := range t.watched {
		w.close()
	}
	all := slices.Collect(maps.Keys(t.unsure))
	for _, holders := range t.sessions {
		all = slices.AppendSeq(all, maps.Keys(holders))
	}
	t.mu.Unlock()
	inTurn(ctx, all, func(h *holder) { _, _ = h.publish(ctx, nil) })
}

// inTurn calls do for many holders at a time, each with its file's turn.
func inTurn(ctx context.Context, holders []*holder, do func(*holder)) {
	var all errgroup.Group
	all.SetLimit(maxResent)
	for _, h := range holders {
		all.Go(func() error {
			if h.file.begin(ctx) == nil {
				defer h.file.end()
				do(h)
			}
			return nil
		})
	}
	_ = all.Wait() // none fails
}
