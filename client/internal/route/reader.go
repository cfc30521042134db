package route

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/retry"
)

// PieceSize is the most bytes that one request asks a worker for.
const PieceSize = 4 << 20

// Version names one version of a file.
type Version struct {
	Path   string
	ID     block.FileID
	Size   int64
	Ticket *block.Ticket
	Spread bool // no replica is to be kept on the host that reads it
}

// Reader reads one version of a file from the workers, and keeps its ticket valid. It is
// safe for concurrent use.
type Reader struct {
	router *Router
	path   string
	id     block.FileID
	size   int64
	spread bool

	choice   atomic.Pointer[choice] // of the last read
	ticket   atomic.Pointer[block.Ticket]
	renewed  atomic.Int64 // when a renewal was last tried, by the router's clock
	replaced atomic.Bool  // the path has another version, so renewals have stopped

	declinedUntil atomic.Int64         // by the router's clock; see declinedFor
	shared        atomic.Bool          // other hosts read the file too
	lastLoss      atomic.Pointer[loss] // that has counted
}

// Init makes f a reader of v. It is no constructor, so that a Reader can be part of an
// open file without an allocation of its own.
func (f *Reader) Init(r *Router, v Version) {
	f.router, f.path, f.id, f.size, f.spread = r, v.Path, v.ID, v.Size, v.Spread
	f.ticket.Store(v.Ticket)
}

// ID returns the file ID of the version.
func (f *Reader) ID() block.FileID { return f.id }

// Size returns the length of the version.
func (f *Reader) Size() int64 { return f.size }

// Piece is a read within one block, of at most PieceSize bytes.
type Piece struct {
	Block  uint32
	Offset int64 // in the file
	Buf    []byte

	// If the caller has a partial descriptor, Worker and Mark are those that came with it.
	// That worker may answer InPlace: the bytes are in the local file, and not in Buf.
	Worker  block.WorkerID
	Mark    uint64
	InPlace bool
}

// ReadPiece reads a piece from the first of its owners that can serve it, and keeps trying
// until the given time.
func (f *Reader) ReadPiece(ctx context.Context, until time.Time, r *Piece) error {
	t := f.ticket.Load()
	m, _ := f.router.members.now()
	var first, said error
	var by block.WorkerID
	if m != nil && !renewalDue(t, time.Now()) {
		var w *member
		if f.declinedLeft() == 0 && f.bypassesKeeper() {
			f.avoidKeeper()
		}
		if w, first = f.tryFirst(ctx, until, t, r, m); w != nil {
			if first == nil {
				return nil
			}
			if ctx.Err() == nil && !Retryable(first) && !ticketRefused(first, t) {
				return f.tryOthers(ctx, until, w.id, t, r, m, first)
			}
			by, said = w.id, errs.Wrap(first, "from worker", string(w.id))
			if ctx.Err() != nil { // another attempt would time out at once, and trip a healthy worker's breaker
				return spent(ctx, said)
			}
		}
	}
	budget, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	if ticketRefused(first, t) {
		if f.renewRefused(budget, t) == nil {
			return f.tryOthers(ctx, until, by, t, r, m, first)
		}
		return f.readWithRetries(budget, until, r, true, said)
	}
	return f.readWithRetries(budget, until, r, false, said)
}

// tryFirst reads from the first choice, and from the new one if that declines: at most the keeper, the owner
// and both again. It returns the worker whose outcome it reports; nil if none was worth trying.
func (f *Reader) tryFirst(ctx context.Context, until time.Time, t *block.Ticket, r *Piece, m *membership) (*member, error) {
	for range 4 {
		w := f.firstChoice(m, f.key(r))
		if w == nil || !f.router.workers.worthTrying(w.id) {
			break
		}
		if err := f.try(ctx, until, w, t, r, m, true); !errors.Is(err, errDeclined) {
			return w, err
		}
	}
	return nil, nil //nolint:nilnil // see above
}

// choice caches which worker the reads of a block try first.
type choice struct {
	at     *membership
	index  uint32
	shared bool
	until  time.Time // when to choose again; zero: at the next membership
	to     *member   // nil if no healthy worker owns the block
}

// owners returns the workers to ask for a block, best first. These are its first n owners.
// Before them comes the worker of this host that keeps a replica, unless it has just declined,
// or else one of the servers of a hot block.
func (f *Reader) owners(m *membership, key block.Key, n int, tripped func(block.WorkerID) bool) []member {
	unsettled := f.ticket.Load().Unsettled
	servers := m.servers(key, f.size)
	list := m.owners(key, f.size, max(n, servers), tripped, f.mayKeepReplica(m) && f.declinedLeft() == 0)
	if servers < 2 || unsettled || len(list) == 0 || list[0].optional {
		return list
	}
	return m.spread(list, key, f.size, tripped)
}

// firstChoice returns the worker to ask first for a block; nil if that one is unhealthy.
func (f *Reader) firstChoice(m *membership, key block.Key) *member {
	if r := f.choice.Load(); r != nil && r.at == m && r.index == key.Index && r.shared == f.shared.Load() && (r.until.IsZero() || time.Now().Before(r.until)) {
		return r.to
	}
	r := &choice{at: m, index: key.Index, shared: f.shared.Load()}
	if m.servers(key, f.size) > 1 {
		r.until = m.hotUntil
	}
	if left := f.declinedLeft(); left > 0 {
		r.until = time.Now().Add(left)
	}
	if owners := f.owners(m, key, f.router.cfg.Owners, never); len(owners) > 0 && owners[0].healthy() {
		r.to = &owners[0]
	}
	f.choice.Store(r)
	return r.to
}

func (f *Reader) key(r *Piece) block.Key { return block.Key{File: f.id, Index: r.Block} }

func never(block.WorkerID) bool { return false }

// readWithRetries tries the owners of a block in turn, more of them in each round, until one
// serves it or ctx ends. A refused ticket is renewed once, unless it just was. last is the
// error of an earlier attempt, or nil.
func (f *Reader) readWithRetries(ctx context.Context, until time.Time, r *Piece, renewed bool, last error) error {
	var backoff retry.Backoff
	for round := 1; ; round++ {
		t, err := f.validTicket(ctx)
		if err != nil {
			return err
		}
		m, news, err := f.router.members.wait(ctx)
		if err != nil {
			return errors.Join(err, last)
		}
		owners := f.owners(m, f.key(r), round*f.router.cfg.Owners, f.router.workers.tripped)
		if len(owners) == 0 {
			last = errs.E(errs.Unavailable, "", "", errors.New("no worker is registered"))
		}
		for i := range owners {
			w := &owners[i]
			err := f.try(ctx, until, w, t, r, m, false)
			if ticketRefused(err, t) && !renewed && ctx.Err() == nil {
				renewed = true
				if again := f.renewRefused(ctx, t); again != nil {
					t = again
					err = f.try(ctx, until, w, t, r, m, false)
				}
			}
			switch {
			case err == nil:
				return nil
			case ctx.Err() == nil && !Retryable(err):
				return f.tryOthers(ctx, until, w.id, t, r, m, err)
			}
			over := ctx.Err() != nil || !time.Now().Before(until)
			if !over || last == nil { // an earlier failure explains more than the timeout
				last = errs.Wrap(err, "from worker", string(w.id))
			}
			if over {
				break
			}
		}
		if !backoff.Wait(ctx, news) {
			return spent(ctx, last)
		}
	}
}

// tryOthers asks each other owner once if the under-store refused the file to one worker, or
// did not show it: that worker may have wrong keys, or lack a mounted file system. Any
// other error is returned as it is.
func (f *Reader) tryOthers(ctx context.Context, until time.Time, by block.WorkerID, t *block.Ticket, r *Piece, m *membership, err error) error {
	if kind := errs.KindOf(err); kind != errs.Permission && kind != errs.NotFound {
		return err
	}
	owners := f.owners(m, f.key(r), f.router.cfg.Owners, f.router.workers.tripped)
	for i := range owners {
		if owners[i].id != by && ctx.Err() == nil && f.try(ctx, until, &owners[i], t, r, m, false) == nil {
			return nil
		}
	}
	return err
}

// spent is the error of a read that has run out of time; last is that of its last attempt.
func spent(ctx context.Context, last error) error {
	if last == nil {
		last = ctx.Err()
	}
	if kind := errs.KindOf(last); kind == errs.Canceled || kind == errs.Unknown {
		return errs.E(errs.KindOf(ctx.Err()), "", "", last)
	}
	return last
}

// try reads from w, and hedges the read if w is slow.
func (f *Reader) try(ctx context.Context, until time.Time, w *member, t *block.Ticket, r *Piece, m *membership, first bool) error {
	began := time.Now()
	if latest := began.Add(f.router.cfg.ReadTimeout); latest.Before(until) {
		until = latest
	}
	x, err := f.router.workers.get(w)
	if err != nil {
		return err
	}
	attempt, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	f.router.hedges.earn()
	var h *hedge
	if len(m.placement.Workers) > 1 {
		h = startHedge(ctx, cancel, hedgedRead{f: f, from: x, t: t, key: f.key(r), p: r.Buf, off: r.Offset, began: began}, until)
	}
	o := f.readOptions(m, w, first)
	err = f.router.workers.readAt(attempt, x, t, r, o)
	switch {
	case o.MayCopy && errors.Is(err, errDeclined):
		f.noteShared()
	case w.optional && o.Shared == f.shared.Load(): // or the answer is outdated
		f.noteKeeper(err)
	case err == nil && !w.here:
		f.noteRemoteRead(m, len(r.Buf))
	}
	if h != nil {
		err = h.finish(attempt, err)
	}
	// The worker has the same deadline, and its reply may come before the timer of attempt has run.
	if errs.KindOf(err) == errs.Timeout && !time.Now().Before(until) {
		return errs.E(errs.Timeout, "", "", fmt.Errorf("no answer within %v: %w", until.Sub(began).Round(time.Millisecond), err)).
			WithHint("is the under-store slow, or out of the worker's reach?")
	}
	return err
}
