package simulation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/cachemaster/tree"
	"millrace/durable/replica"
	"millrace/internal/errs"
	"millrace/internal/session"
	"millrace/internal/wait"
)

// promptly is how long the death of another worker may hold up a writer. A reader whose places
// are out of date may wait longer.
const promptly = 5 * time.Second

// work has users come to the workers until stop is called.
func (w *world) work() (stop func()) {
	ctx, stop := context.WithCancel(context.Background())
	r := rand.New(rand.NewPCG(w.rand.Uint64(), 0))
	every, files := oneOf(r, 2*time.Second, 5*time.Second)/time.Duration(min(w.Workers, 17)+3), 2*w.Workers
	w.running.Go(func() {
		for wait.For(ctx, upTo(r, 2*every)) == nil {
			u := user{rand: rand.New(rand.NewPCG(r.Uint64(), 0)), name: fmt.Sprint("f", r.IntN(files))}
			job := user.write
			switch r.IntN(10) {
			case 0:
				job = user.remove
			case 1, 2:
				job = user.read
			case 5:
				job = user.copy
			case 3, 4: // nobody reads it before the end, so only upkeep finds its damage
				u.name = fmt.Sprint("cold", r.Uint32())
			}
			w.mu.Lock()
			// The first workers get more, so that writers share segments.
			if u.run = w.workers[u.rand.IntN(1+u.rand.IntN(len(w.workers)))].run; u.serving.Err() == nil && !u.paused {
				u.begin(job)
			}
			w.mu.Unlock()
		}
	})
	return stop
}

// user does one thing to one file.
type user struct {
	*run

	rand *rand.Rand
	name string
}

func (u user) begin(job func(user)) {
	u.users.Add(1)
	u.w.users.Add(1)
	u.w.running.Go(func() {
		defer u.users.Done()
		defer u.w.users.Add(-1)
		job(u)
	})
}

// step does what a user waits for, and reports whether that has succeeded.
func (u user) step(what string, do func(context.Context) error) bool {
	if u.w.awake(u.process) != nil {
		return false
	}
	began := time.Now()
	err := do(u.serving)
	if err != nil {
		u.w.note("%s: %s %s: %v", u.host, what, u.name, err)
	}
	u.w.mu.Lock()
	defer u.w.mu.Unlock()
	if took := time.Since(began); u.w.victim != nil && u.w.victim != u.worker && (err != nil || took > promptly && what != "read") {
		u.w.fail("only %s may be dead, but %s of %s on %s has taken %v: %v", u.w.victim.id, what, u.name, u.host, took, err)
	}
	return err == nil
}

// draft is what a writer means to change.
type draft struct {
	name     string
	cut      *int64
	size     int64
	writes   []write
	segments []uint64 // that its bytes went to at first
	version  uint64   // that it has made; raft.mu guards it
}

type write struct {
	offset int64
	data   []byte
}

func (d *draft) applyTo(old []byte) []byte {
	if d.cut != nil {
		old = old[:min(*d.cut, int64(len(old)))]
	}
	now := make([]byte, max(d.size, int64(len(old))))
	copy(now, old)
	for _, w := range d.writes {
		copy(now[w.offset:], w.data)
	}
	return now
}

// drawDraft replaces a file, truncates it, or overwrites parts of it.
func (u user) drawDraft() *draft {
	r, d := u.rand, &draft{name: u.name}
	var seed [32]byte
	copy(seed[:], fmt.Sprint(r.Uint64()))
	source := rand.NewChaCha8(seed)
	replaces := r.IntN(2) == 0
	if replaces {
		d.cut = new(int64(0))
	} else if r.IntN(4) == 0 {
		d.size = r.Int64N(20_000)
		d.cut = new(d.size)
	}
	for range 1 + r.IntN(3) {
		w := write{offset: d.size, data: make([]byte, 1+r.IntN(oneOf(r, 100, 5000, 5000, 60_000)))}
		if r.IntN(100) == 0 { // it gets a segment of its own
			w.data = make([]byte, block.MaxRecord+r.Int64N(2)*r.Int64N(50_000))
		}
		if !replaces {
			w.offset = r.Int64N(50_000)
		}
		_, _ = source.Read(w.data)
		d.writes, d.size = append(d.writes, w), max(d.size, w.offset+int64(len(w.data)))
	}
	return d
}

// overwrite has a user race with the compaction of an extent, during a storm.
func (w *world) overwrite(e *api.ContentExtent, on *run) {
	at := e.GetExtent().GetOffset()
	d := &draft{size: at + 4, writes: []write{{at, []byte("race")}}}
	w.raft.with(func(t *tree.Tx) {
		for name := range w.raft.files {
			if n := t.Lookup(w.raft.root, name); n.GetContent() == e.GetContent() && !n.GetReadOnly() {
				d.name = name
			}
		}
	})
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stormy && d.name != "" && on.serving.Err() == nil {
		user{on, rand.New(rand.NewPCG(w.noise.Uint64(), 0)), d.name}.begin(func(u user) { u.store(d) })
	}
}

// writeLarge begins to write a file of more than two segments.
func (w *world) writeLarge() {
	d, data := &draft{name: "large"}, make([]byte, 12<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	for ; d.size <= 2*block.MaxSegment; data = data[1:] { // so that the writes differ
		d.writes, d.size = append(d.writes, write{d.size, data}), d.size+int64(len(data))
	}
	user{w.workers[0].run, rand.New(rand.NewPCG(w.rand.Uint64(), 0)), d.name}.begin(func(u user) { u.store(d) })
}

func (u user) write() { u.store(u.drawDraft()) }

func (u user) store(d *draft) {
	batch := u.node.NewBatch(volume)
	defer batch.Release()
	for _, w := range d.writes {
		written := u.step("write", func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, stall)
			defer cancel()
			if u.inlines.Load() && u.rand.IntN(3) == 0 && batch.WriteInline(0, w.offset, w.data) {
				return nil
			}
			return batch.Write(ctx, 0, w.offset, w.data)
		})
		if !written || u.rand.IntN(4) == 0 && wait.For(u.serving, upTo(u.rand, 5*time.Second)) != nil {
			return
		}
	}
	if u.rand.IntN(16) > 0 { // else the writer has died
		u.step("commit", func(ctx context.Context) error { return u.commit(ctx, d, batch) })
	}
}

func (u user) commit(ctx context.Context, d *draft, batch *replica.Batch) error {
	for span := range batch.Within(block.Extent{Length: block.MaxWritten}) {
		if span.Segment != block.InlineSegment {
			d.segments = append(d.segments, span.Segment)
		}
	}
	return batch.Commit(ctx, func(synced []*api.TreeSynced) ([]uint64, error) { return u.enter(ctx, d, batch, synced) })
}

func (u user) enter(ctx context.Context, d *draft, batch *replica.Batch, synced []*api.TreeSynced) (rewrite []uint64, err error) {
	raft := &u.w.raft
	c := &api.TreeCommit{At: &api.TreeName{Dir: raft.root, Name: []byte(d.name)}, Cut: d.cut, Size: d.size, Synced: synced}
	if !u.w.chance(0.1) { // else the trees refuse them, as they do beyond their budget
		c.Inline = batch.Inline()
	}
	for span := range batch.Within(block.Extent{Length: block.MaxWritten}) {
		c.Extents = append(c.Extents, wire.FromSpan(span))
	}
	raft.with(func(*tree.Tx) { c.Draft, raft.drafts = uint64(len(raft.drafts)), append(raft.drafts, d) })
	ctx, cancel := context.WithTimeout(ctx, stall)
	defer cancel()
	err = u.session.Change(ctx, func(ctx context.Context, _ *grpc.ClientConn, stamp session.Stamp) (bool, error) {
		result, err := u.propose(ctx, &api.TreeOp{Volume: volume, Stamp: wire.FromStamp(stamp), Change: &api.TreeOp_Commit{Commit: c}})
		rewrite = result.GetRewrite()
		return result.GetExpired(), err
	})
	raft.with(func(*tree.Tx) {
		if err == nil && len(rewrite) == 0 && d.version == 0 {
			u.w.fail("draft %d is confirmed, and was not committed", c.GetDraft())
		}
	})
	return rewrite, err
}

func (u user) remove() {
	op := u.w.unlink(u.name)
	u.w.raft.with(func(t *tree.Tx) {
		if n := t.Lookup(u.w.raft.root, u.name); n.GetReadOnly() {
			op = stepOf(&api.TreeSnapshotStep{Id: n.GetSnapshot(), Step: &api.TreeSnapshotStep_Remove{Remove: true}})
		}
	})
	_, _ = u.propose(u.serving, op) // the model follows the log
}

func (w *world) unlink(name string) *api.TreeOp {
	return &api.TreeOp{Volume: volume, Change: &api.TreeOp_Unlink{Unlink: &api.TreeUnlink{At: &api.TreeName{Dir: w.raft.root, Name: []byte(name)}}}}
}

// read sometimes takes its time, so that the places which it knows are out of date.
func (u user) read() {
	v, err := u.locate(u.serving, version{})
	if err != nil || u.rand.IntN(4) == 0 && wait.For(u.serving, upTo(u.rand, 8*time.Second)) != nil {
		return
	}
	u.step("read", func(ctx context.Context) error {
		err := u.compare(ctx, v)
		if err == nil {
			return nil
		}
		if v, err = u.locate(ctx, v); errors.Is(err, errs.Stale) {
			return nil
		} else if err != nil {
			return err
		}
		return u.compare(ctx, v)
	})
}

func (u user) locate(ctx context.Context, earlier version) (v version, _ error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	err := u.callLeader(ctx, func(ctx context.Context, _ *grpc.ClientConn) (err error) {
		v, err = ask(ctx, u.run, func(_ context.Context, m *term) (version, error) { return m.locate(u.name, earlier) })
		return err
	})
	return v, err
}

// compare reads a version, which must give its bytes or an error.
func (u user) compare(ctx context.Context, v version) error {
	var at int64
	for want := range slices.Chunk(v.want, int(block.MaxRecord)) {
		got, part := make([]byte, len(want)), block.Extent{Offset: at, Length: int64(len(want))}
		var spans []block.Span
		for _, span := range v.spans {
			if span = span.Cut(part); !span.IsEmpty() {
				spans = append(spans, span)
			}
		}
		if err := u.node.Read(ctx, got, at, spans, v.places); err != nil {
			return err
		}
		if at = part.End(); !bytes.Equal(got, want) {
			u.w.fail("%s has read wrong bytes of %s, version %s, from %#v", u.host, u.name, v.tag, spans)
		}
	}
	return nil
}
