package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/durable/segment"
	"millrace/internal/errs"
)

// maxLag is for how long a secondary may lack what a quorum has synced. One without which there is
// no quorum is given up only when it has made no progress for so long.
const maxLag = 3 * time.Second

var (
	errLags error = errs.E(errs.Timeout, "", "", errors.New("it does not keep up"))
	// errNoQuorum says that bytes must be written again, to another segment.
	errNoQuorum = errors.New("too few replicas are left")
)

// primary is a segment that this worker appends to, or has uncommitted bytes in. One goroutine
// for each replica brings that up to date, and syncs all that arrived during its last sync.
type primary struct {
	node        *Node
	id, session uint64
	quorum      int
	compaction  bool
	file        *segment.Writer
	closed      chan struct{} // when all goroutines have ended

	// holds.mu guards these.
	users             int // batches
	retired, reported bool

	mu              sync.Mutex
	replicas        []*progress // this worker's first
	length, written int64       // of the file, and of its data
	wanted          int64       // the length that is to be synced
	appending       int
	ended, flushed  bool          // it takes no more appends; and all are to be synced
	running         int           // goroutines
	advanced        chan struct{} // closed and replaced when a replica has synced or ended
}

// progress is how far one replica has come.
type progress struct {
	place *api.ReplicaPlace
	wake  chan struct{}
	// lastResort says that its worker has failed before, and was chosen for lack of others.
	lastResort bool

	// primary.mu guards these.
	synced   int64
	done     bool
	err      error
	deadline *time.Timer // gives a secondary up; nil for the primary's own replica
	due      int64       // the length that it lags behind; 0: it does not
}

// advanceFunc brings a replica up to a length.
type advanceFunc func(length int64, sync bool) error

func (n *Node) startPrimary(at *api.SegmentPlaces, session uint64, compaction bool) (*primary, error) {
	file, err := n.Disks.Create(at.GetSegment(), at.GetSegment(), compaction)
	if err != nil {
		return nil, err
	}
	p := &primary{
		node: n, id: at.GetSegment(), session: session, quorum: int(at.GetQuorum()), compaction: compaction, file: file,
		closed: make(chan struct{}), advanced: make(chan struct{}), length: segment.Start, running: len(at.GetReplicas()),
	}
	for _, place := range at.GetReplicas() {
		p.replicas = append(p.replicas, &progress{place: place, wake: make(chan struct{}, 1), lastResort: n.peers.hasFailed(place.GetWorker())})
	}
	if !n.tasks.Start(p.run) {
		file.Close()
		return nil, ErrStopping
	}
	return p, nil
}

func (p *primary) run() {
	for _, r := range p.replicas[1:] {
		if !p.node.tasks.Start(func() { p.finish(r, p.feed(r)) }) {
			p.finish(r, ErrStopping)
		}
	}
	own := p.replicas[0]
	p.finish(own, p.follow(p.node.tasks.Life, own, func(_ int64, sync bool) error {
		if !sync {
			return nil
		}
		return p.file.Sync()
	}))
}

// feed writes a secondary's replica.
func (p *primary) feed(r *progress) error {
	ctx, cancel := context.WithCancelCause(p.node.tasks.Life)
	defer cancel(nil)
	defer p.node.peers.watch(r.place.GetWorker(), cancel)()
	deadline := time.AfterFunc(p.node.Stall, func() { cancel(errLags) })
	defer deadline.Stop()
	p.mu.Lock()
	r.deadline = deadline
	p.mu.Unlock()
	s := &sender{p: p, to: r, sent: segment.Start}
	err := p.follow(ctx, r, func(length int64, sync bool) error { return s.advance(ctx, length, sync) })
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return errs.Wrap(err, "write to worker", r.place.GetWorker()+" at "+r.place.GetAddress())
}

// follow advances a replica until the segment has ended.
func (p *primary) follow(ctx context.Context, r *progress, advance advanceFunc) error {
	for sent := int64(segment.Start); ; {
		length, sync, last := p.next(r, sent)
		switch {
		case length > 0:
			if err := advance(length, sync); err != nil {
				return err
			}
			if sent = length; sync {
				p.confirm(r, length)
			}
		case last:
			return nil
		default:
			select {
			case <-r.wake:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
}

// next returns up to where a replica is to advance now; 0 if it need not.
func (p *primary) next(r *progress, sent int64) (length int64, sync, last bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if sync = p.wanted > r.synced; sync || !p.ended && p.length-sent >= block.MaxRecord {
		length = p.length
	}
	switch {
	case r.deadline == nil || r.due > 0:
	case length > 0:
		r.deadline.Reset(p.node.Stall)
	default:
		r.deadline.Stop()
	}
	return length, sync, p.ended && p.appending == 0
}

// confirm notes that a replica is synced, and starts the clock for those that are left behind.
func (p *primary) confirm(r *progress, length int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.synced = length; length >= r.due {
		r.due = 0
	}
	secondaries := slices.DeleteFunc(slices.Clone(p.replicas[1:]), func(s *progress) bool { return s.done })
	for _, s := range secondaries {
		ahead := p.quorumLength()
		if len(secondaries) == 1 && !s.lastResort { // no quorum can get ahead of it
			ahead = max(ahead, p.replicas[0].synced)
		}
		if due := min(ahead, p.wanted); s.deadline != nil && s.due == 0 && s.synced < due {
			s.due = due
			s.deadline.Reset(maxLag)
		}
	}
	p.announce()
}

// quorumLength returns how much a quorum has synced. It needs the lock.
func (p *primary) quorumLength() int64 {
	lengths := make([]int64, 0, 3)
	for _, r := range p.replicas {
		lengths = append(lengths, r.synced)
	}
	slices.Sort(lengths)
	return lengths[len(lengths)-p.quorum]
}

// noteSent restarts the timeout of a secondary that has taken more records, unless a quorum has
// left it behind. That a link is slower than this worker's disk is no failure.
func (p *primary) noteSent(r *progress) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case r.due == 0:
		r.deadline.Reset(p.node.Stall)
	case r.due > p.quorumLength():
		r.deadline.Reset(maxLag)
	}
}

func (p *primary) announce() {
	close(p.advanced)
	p.advanced = make(chan struct{})
}

// finish ends a replica. If it has failed, writers move on to another segment.
func (p *primary) finish(r *progress, err error) {
	if n := p.node; err != nil {
		if n.tasks.Life.Err() != nil {
			err = ErrStopping
		} else if r == p.replicas[0] || n.peers.fail(r.place.GetWorker()) {
			n.Log.Warn("a replica has failed; writers continue in another segment", "segment", p.id, "err", err)
		}
		n.holds.retire(p)
	}
	p.mu.Lock()
	r.done, r.err, p.running = true, err, p.running-1
	last := p.running == 0
	p.announce()
	if p.mu.Unlock(); last {
		p.file.Close()
		p.node.holds.noteClosed(p)
		close(p.closed)
	}
}

// append is segment.ErrFull when the caller is to take another segment.
func (p *primary) append(inode uint64, data []byte) (block.Span, error) {
	p.mu.Lock()
	if p.ended || p.session != p.node.Leader.Session() {
		p.mu.Unlock()
		return block.Span{}, segment.ErrFull
	}
	p.appending++
	p.mu.Unlock()
	span, err := p.file.Append(inode, data)
	if err != nil && p.file.Err() != nil { // by a sync, of which those who wait for it are told
		err = segment.ErrFull
	} else if errors.Is(err, errs.NoSpace) && p.node.Disks.HasSpaceBeside(p.id) {
		err = segment.ErrFull
	}
	length, written := p.file.Size()
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.length
	p.appending, p.length, p.written = p.appending-1, max(p.length, length), max(p.written, written)
	if p.ended || before/block.MaxRecord != p.length/block.MaxRecord {
		p.wakeAll()
	}
	return span, err
}

// end has the replicas finish. With flush they sync all, and else what was asked for.
func (p *primary) end(flush bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended, p.flushed = true, flush
	p.wakeAll()
}

// wakeAll needs the lock.
func (p *primary) wakeAll() {
	if p.flushed && p.written > 0 {
		p.wanted = p.length
	}
	for _, r := range p.replicas {
		select {
		case r.wake <- struct{}{}:
		default:
		}
	}
}

// request has all replicas sync up to a length.
func (p *primary) request(length int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if length > p.wanted {
		p.wanted = length
		p.wakeAll()
	}
}

// await waits until a quorum has synced a length that was requested. If none will, it is
// errNoQuorum, or the failure of this worker's own disk.
func (p *primary) await(ctx context.Context, length int64) error {
	for {
		advanced, err := p.check(length)
		if advanced == nil {
			return err
		}
		select {
		case <-advanced:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (p *primary) check(length int64) (await <-chan struct{}, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var have, may int
	var failure error
	for _, r := range p.replicas {
		switch {
		case r.synced >= length:
			have++
		case !r.done:
			may++
		default:
			failure = r.err
		}
	}
	switch {
	case have >= p.quorum:
		return nil, nil
	case have+may >= p.quorum:
		return p.advanced, nil
	case errors.Is(failure, errs.NoSpace):
		return nil, cmp.Or(p.replicas[0].err, fmt.Errorf("%w: %w", errNoQuorum, failure))
	default:
		return nil, cmp.Or(p.replicas[0].err, fmt.Errorf("%w: %s", errNoQuorum, oneLine(failure)))
	}
}

func (p *primary) report() *api.TreeSynced {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := &api.TreeSynced{Segment: p.id, Written: p.written, Closed: p.running == 0, Lengths: make(map[string]int64, len(p.replicas))}
	for _, r := range p.replicas {
		all.Lengths[r.place.GetWorker()] = r.synced
	}
	return all
}
