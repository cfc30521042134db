package client

import (
	"context"
	"crypto/rand"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/block"
	"millrace/client/internal/writebuf"
	"millrace/internal/errs"
	"millrace/internal/ledger"
	"millrace/internal/retry"
)

const (
	// minFailovers is how many one request may take, however long they last.
	minFailovers = 4
	// recordedFor is for how long the masters surely remember a commit: half of tree.DraftTTL.
	recordedFor = 30 * time.Minute
)

// failover is a Writer's draft. In a tree it outlives its workers: it keeps each change until the masters have it in
// a savepoint. When its primary fails, it begins another attempt from there, and sends the later changes again.
type failover struct {
	c       *Client
	slot    slot
	current atomic.Pointer[draft]
	record  ledger.Slot

	mu       sync.Mutex // held during a request
	journal  writebuf.Journal
	last     *api.DraftRequest // the pattern of its own requests
	attempts uint64
	taken    uint64 // the last change that the current attempt has
	saved    uint64 // and that the savepoint has

	bound     bool       // to its worker, for good
	broken    error      // why the current attempt has ended; nil if it has not
	mayHave   bool       // a savepoint
	recording bool       // the masters record that commit by its ref
	inTree    bool       // surely
	stayUntil time.Time  // no other worker has taken it, so it does not leave its own before
	commitAt  time.Time  // when a commit was first sent whose outcome is not known; else zero
	committed bool       // by an earlier attempt
	stored    *api.Entry // by a commit of which the leader may not know

	gone        bool      // the masters have ended it
	mustCompare bool      // its commit fails if the file has changed
	excused     time.Time // when it was last seen that the whole cluster is away
}

// slot is a record at the masters, and the number of a draft in it.
type slot struct {
	id       string
	sequence uint64
}

func (w *Writer) newFailover() *failover {
	s := w.c.writers
	f := &failover{c: w.c, slot: s.takeSlot(), journal: s.journals.NewJournal(w.user), bound: w.o.Through}
	f.inTree = w.inTree || w.inode != 0 || w.Entry() != nil && w.Entry().Inode() != nil
	f.current.Store(&draft{c: w.c, id: rand.Text(), mount: w.mount, path: w.path, outgrown: &w.outgrown, slot: f.slot, record: &f.record})
	w.recordDraft(f)
	return f
}

// ask returns the answer to a request, from whichever worker.
func (f *failover) ask(ctx context.Context, r *api.DraftRequest, data []byte) (*api.DraftReply, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	reply, err := f.do(ctx, r, data)
	if reply.GetRetained() { // it counts as a change, and its data comes again
		f.current.Load().commitSent, f.commitAt = false, time.Time{}
		f.keepChange(writebuf.Change{Number: r.GetNumber() + 1}, nil)
	}
	return reply, err
}

// commit is ask. If write-through has stored the file but reached no leader, a repetition has the leader look at it.
func (f *failover) commit(ctx context.Context, r *api.DraftRequest, data []byte) (*api.DraftReply, error) {
	if err := f.c.crash.awaitFenced(ctx); err != nil {
		return nil, err
	}
	if f.stored != nil {
		_, _, err := f.c.openWrite(ctx, string(r.GetPath()), &api.OpenWriteRequest{Fresh: true})
		return &api.DraftReply{Entry: f.stored}, err
	}
	reply, err := f.ask(ctx, r, data)
	f.stored = reply.GetEntry()
	return reply, err
}

// change is ask for a write or a truncation. If it succeeds, it owns the data, which is from a pool unless that is nil.
func (f *failover) change(ctx context.Context, r *api.DraftRequest, data []byte, pool *writebuf.Pool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := writebuf.Change{Number: r.GetNumber(), Truncate: r.GetOp() == api.DraftOp_DRAFT_OP_TRUNCATE, Offset: r.GetOffset(), Data: data}
	for !f.bound && f.journal.IsFull() {
		if _, err := f.do(ctx, f.request(api.DraftOp_DRAFT_OP_SAVE, c.Number-1), nil); c.Truncate && errors.Is(err, errs.NoSpace) {
			break // it may make space
		} else if err != nil {
			return err
		}
	}
	r.Save = f.journal.WantsSave()
	_, err := f.do(ctx, r, data)
	if err == nil {
		f.keepChange(c, pool)
	}
	return err
}

func (f *failover) keepChange(c writebuf.Change, pool *writebuf.Pool) {
	f.journal.Add(c, pool)
	f.taken = c.Number
	f.trim()
}

func (f *failover) trim() {
	if f.journal.Drop(f.saved); f.bound {
		f.journal.Drop(f.taken)
	}
}

func (f *failover) request(op api.DraftOp, number uint64) *api.DraftRequest {
	r := proto.CloneOf(f.last)
	r.Op, r.Number, r.Offset, r.Length, r.Commit, r.Save = op, number, 0, 0, nil, false
	return r
}

func (f *failover) do(ctx context.Context, r *api.DraftRequest, data []byte) (reply *api.DraftReply, err error) {
	var backoff retry.Backoff
	f.last = r
	defer f.trim()
	for n, began := 0, time.Now(); ; n++ {
		if reply, err = nil, f.catchUp(ctx); err == nil {
			reply, err = f.send(ctx, r, data)
		}
		late := time.Since(began) > f.c.workerTimeout()
		switch {
		case f.current.Load().unreachable.Load():
			return reply, err
		case f.broken != nil && (n < minFailovers || !late):
		case r.GetOp() == api.DraftOp_DRAFT_OP_READ && f.saved > 0 && errors.Is(err, errs.Unavailable) && !late: // their only worker may be restarting
		default:
			return reply, err
		}
		if !backoff.Wait(ctx, nil) {
			return nil, ctx.Err()
		}
	}
}

// send asks the current attempt.
func (f *failover) send(ctx context.Context, r *api.DraftRequest, data []byte) (*api.DraftReply, error) {
	d, op := f.current.Load(), r.GetOp()
	r.Ref, f.mayHave = d.ref(f.saved), f.mayHave || r.GetSave() || op == api.DraftOp_DRAFT_OP_SAVE
	if op == api.DraftOp_DRAFT_OP_COMMIT {
		data = f.prepareCommit(r, data)
	}
	reply, moves, err := d.askOrMove(ctx, r, data, mobility{!f.bound, f.mayLeave()})
	if moves {
		f.broken = err
	}
	if err != nil {
		return reply, err
	}
	if f.inTree = f.inTree || reply.GetResumable(); op != api.DraftOp_DRAFT_OP_READ {
		f.bound = f.bound || !reply.GetResumable()
	}
	f.saved = max(f.saved, reply.GetSaved())
	return reply, nil
}

// prepareCommit returns the data that a commit still needs. If the masters may have no record of an
// earlier one, they compare versions instead.
func (f *failover) prepareCommit(r *api.DraftRequest, data []byte) []byte {
	if f.current.Load().attempt > 0 {
		r.Commit.Repeated = f.mayBeUnrecorded()
	}
	r.Commit.Repeated = r.GetCommit().GetRepeated() || f.mustCompare
	if f.commitAt.IsZero() {
		f.commitAt = time.Now().Round(0)                     // the wall clock also runs while a host is suspended
		f.recording = f.inTree || !r.GetCommit().GetStrict() // write=through records nothing
	}
	if f.committed {
		return nil
	}
	return data
}

func (f *failover) mayBeUnrecorded() bool {
	return !f.commitAt.IsZero() && (!f.recording || time.Since(f.commitAt) > recordedFor)
}

func (f *failover) mayLeave() bool { return !f.bound && time.Now().After(f.stayUntil) }

// catchUp sees to it that there is an attempt with all changes.
func (f *failover) catchUp(ctx context.Context) error {
	if at := f.current.Load().worker.Load(); f.broken != nil || f.mayLeave() && at != nil && f.c.router.ShouldLeave(*at) {
		if err := f.resume(ctx); err != nil {
			return err
		}
	}
	for c, ok := f.journal.After(f.taken); ok; c, ok = f.journal.After(f.taken) {
		r := f.request(api.DraftOp_DRAFT_OP_WRITE, c.Number)
		if r.Offset = c.Offset; c.Truncate {
			r.Op = api.DraftOp_DRAFT_OP_TRUNCATE
		}
		if _, err := f.send(ctx, r, c.Data); err != nil {
			return err
		}
		f.taken = c.Number
	}
	return nil
}

// keep tells the worker that the writer is still there. An idle draft is also saved, and leaves a worker that fails or drains.
func (f *failover) keep(ctx context.Context) {
	if !f.mu.TryLock() {
		f.current.Load().tell(ctx, api.DraftOp_DRAFT_OP_KEEP, false)
		return
	}
	if f.bound || f.taken == 0 && f.journal.IsEmpty() || !f.commitAt.IsZero() {
		f.mu.Unlock()
		f.current.Load().tell(ctx, api.DraftOp_DRAFT_OP_KEEP, false)
		return
	}
	defer f.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, keepEvery/3)
	defer cancel()
	r := f.request(api.DraftOp_DRAFT_OP_KEEP, 0)
	r.Save = !f.journal.IsEmpty()
	_, _ = f.do(ctx, r, nil) // the next request continues from where this one has come
}

// discard has the worker and the masters drop the draft, also after the end of ctx.
func (f *failover) discard(ctx context.Context) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.bound = true
	ctx, d, saved := context.WithoutCancel(ctx), f.current.Load(), f.mayHave || f.saved > 0
	if told := d.tell(ctx, api.DraftOp_DRAFT_OP_DISCARD, saved); saved && (!told || d.attempt < f.attempts) {
		if id, err := f.choose(ctx, &search{failed: []block.WorkerID{*d.worker.Load()}}); err == nil {
			f.nextAttempt(id).tell(ctx, api.DraftOp_DRAFT_OP_DISCARD, true)
		}
	}
}

// end gives back the memory and the slot.
func (f *failover) end() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.bound = true
	f.journal.Drop(math.MaxUint64)
	f.c.crash.ledger.Load().Erase(&f.record)
	f.c.writers.putSlot(f.slot)
}
