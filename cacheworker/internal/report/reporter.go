package report

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"
	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/tier"
)

// registry is what the worker needs of a master.
type registry interface {
	Register(ctx context.Context, in *api.RegisterRequest, opts ...grpc.CallOption) (*api.RegisterReply, error)
	Heartbeat(ctx context.Context, in *api.HeartbeatRequest, opts ...grpc.CallOption) (*api.HeartbeatReply, error)
	ReportBlocks(ctx context.Context, in *api.ReportBlocksRequest, opts ...grpc.CallOption) (*api.ReportBlocksReply, error)
}

// Worker is the worker that is reported on. It also receives what the masters answer.
type Worker interface {
	RegisterRequest() *api.RegisterRequest
	HeartbeatRequest() *api.HeartbeatRequest
	// Identity returns the worker's ID and start epoch.
	Identity() (id string, epoch uint64)
	// Blocks yields all cached blocks.
	Blocks() iter.Seq[tier.BlockState]
	// Adopt takes a master's answer. An error means that the master is of another cluster.
	Adopt(clusterID string, mounts *api.Mounts, p *api.Placement) error
	// AdoptRules takes the rules of a master that Adopt accepted; nil is no change.
	AdoptRules(rules *api.Rules)
	// Registered says that the cluster knows the worker.
	Registered()
	// Refused says why the cluster does not accept the worker.
	Refused(why error)
}

// reporter keeps one master informed.
type reporter struct {
	addr     string
	master   registry
	worker   Worker
	standing *standing
	interval time.Duration
	gather   time.Duration // how long changes are gathered
	timeout  time.Duration
	changes  *changes
	log      *slog.Logger
	kicks    chan chan<- error // asks for a heartbeat now
	sequence uint64            // of the last report; only sendReports uses it

	// met is told who the master is and which others there are, and says whether
	// to go on; nil: nobody wants to know.
	met       func(r *reporter, id string, group []*api.MasterAddress) (goOn bool)
	inContact atomic.Bool   // the last heartbeat was answered
	retired   chan struct{} // closed when it is to end, without a word to the master
	retireOne sync.Once

	contact chan bool // from sendHeartbeats to sendReports: whether the master listens
	heard   bool      // the same; only sendReports uses it until it ends
}

// kickQueue bounds how many can wait for one heartbeat.
const kickQueue = 64

func newReporter(addr string, master registry, s Worker, st *standing, cfg Config) *reporter {
	return &reporter{
		addr: addr, master: master, worker: s, standing: st,
		interval: cfg.Heartbeat, gather: cfg.ReportInterval, timeout: cfg.Timeout,
		changes: newChanges(cfg.ReportQueue), log: cfg.Log.With("master", addr),
		kicks: make(chan chan<- error, kickQueue), contact: make(chan bool, 1),
		retired: make(chan struct{}),
	}
}

// run reports until ctx ends, and then tells the master that the worker
// leaves, so that nobody is sent to it any more.
func (r *reporter) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var g sync.WaitGroup
	g.Go(func() { r.sendHeartbeats(ctx) })
	g.Go(func() { r.sendReports(ctx) })
	select {
	case <-r.retired:
		cancel()
	case <-ctx.Done():
	}
	g.Wait()
	select {
	case <-r.retired:
		return // another one reports to that master
	default:
	}
	if !r.heard {
		return
	}
	ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), min(r.timeout, leaveTimeout))
	defer cancel()
	in := r.standing.present(r.worker.HeartbeatRequest())
	in.Leaving = true
	reply, err := r.master.Heartbeat(ctx, in)
	if err != nil {
		r.log.Debug("leaving a master", "err", err)
	}
	r.standing.advance(in, reply)
}

// retire ends the reporter: another one reports to its master.
func (r *reporter) retire() { r.retireOne.Do(func() { close(r.retired) }) }

// flush sends the changes that are left once run has returned, if the master was
// listening. The full report at the next start covers whatever is lost.
func (r *reporter) flush(ctx context.Context) {
	for r.heard {
		full, deltas := r.changes.due()
		if !full && deltas == 0 {
			return
		}
		if err := r.report(ctx, full); err != nil {
			r.log.Debug("the last report of blocks", "err", err)
			return
		}
	}
}

// retries returns the waits between attempts, which grow to the given one from a
// tenth of it.
func retries(most time.Duration) backoff.ExponentialBackOff { return wait.Doubling(most/10, most, 0.1) }

// sendHeartbeats sends heartbeats, sooner while the worker is not registered.
func (r *reporter) sendHeartbeats(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	retry := retries(r.interval)
	var said contactLog
	for {
		var kicked []chan<- error
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case k := <-r.kicks:
			kicked = append(kicked, k)
		}
		for len(r.kicks) > 0 {
			kicked = append(kicked, <-r.kicks)
		}
		heard, news, err := r.exchange(ctx)
		for _, k := range kicked {
			k <- err
		}
		if ctx.Err() != nil {
			return
		}
		r.setContact(heard)
		said.note(r.log, err)
		switch {
		case news: // the master waits for the confirmation
			timer.Reset(0)
		case err == nil:
			retry.Reset()
			timer.Reset(r.interval)
		default:
			timer.Reset(retry.NextBackOff())
		}
	}
}

// contactLog logs when the contact to a master is lost or restored. It also logs a new
// cause, since a master that was down may come back and refuse the worker, or have a wrong
// certificate.
type contactLog struct {
	cause   string // "": all is well
	refused bool
	at      time.Time
}

// causePause is the least time between two logged causes of the same sort, whose texts may
// differ each time.
const causePause = 30 * time.Second

func (c *contactLog) note(log *slog.Logger, err error) {
	if err == nil {
		if c.cause != "" {
			log.Info("in contact with a master")
		}
		*c = contactLog{}
		return
	}
	kind := errs.KindOf(err)
	now := contactLog{cause: err.Error(), refused: kind == errs.Permission || kind == errs.Stale || kind == errs.Exists, at: time.Now()}
	switch {
	case now.cause == c.cause, now.refused == c.refused && now.at.Sub(c.at) < causePause:
		return
	case now.refused:
		log.Warn("a master refuses this worker", "err", err)
	default:
		log.Warn("no contact to a master", "err", err)
	}
	*c = now
}

// setContact tells sendReports whether the master listens, replacing any unread value.
func (r *reporter) setContact(heard bool) {
	select {
	case <-r.contact:
	default:
	}
	r.contact <- heard
}

// exchange sends one heartbeat and, if the master does not know the worker, a
// registration. heard says that the master is of this cluster and accepted the heartbeat;
// news, that its answer has made the heartbeat out of date.
func (r *reporter) exchange(ctx context.Context) (heard, news bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	told, fulls := r.standing.present(r.worker.HeartbeatRequest()), r.changes.fulls()
	reply, err := r.master.Heartbeat(ctx, told)
	r.inContact.Store(err == nil)
	if err != nil {
		r.noteRefusal(err)
		r.standing.refused(err)
		return false, false, err
	}
	if err := r.worker.Adopt(reply.GetClusterId(), reply.GetMounts(), reply.GetPlacement()); err != nil {
		return false, false, err
	}
	r.standing.advance(told, reply)
	r.worker.AdoptRules(reply.GetRules())
	if r.met != nil && !r.met(r, reply.GetMasterId(), reply.GetMasters()) {
		r.retire()
		return false, false, nil
	}
	if reply.GetNeedFull() {
		r.changes.needFullSince(fulls)
	}
	if reply.GetRegistered() {
		r.worker.Registered()
		return true, r.advanced(told), nil
	}
	in, err := r.master.Register(ctx, r.worker.RegisterRequest())
	if errors.Is(err, errs.NotLeader) {
		return true, false, nil // the leader registers us, and this master will learn of it
	}
	if err != nil {
		r.noteRefusal(err)
		return true, false, err
	}
	if err := r.worker.Adopt(in.GetClusterId(), in.GetMounts(), in.GetPlacement()); err != nil {
		return false, false, err
	}
	r.worker.AdoptRules(in.GetRules())
	r.worker.Registered()
	return true, r.advanced(told), nil
}

// noteRefusal tells the worker if the master speaks another protocol, so that its
// readiness check can say so.
func (r *reporter) noteRefusal(err error) {
	if errors.Is(err, errs.Incompatible) {
		r.worker.Refused(err)
	}
}

// advanced reports whether the worker has a newer mount table or placement than the
// heartbeat said. Older ones from a master are ignored, so this cannot stay true for ever.
func (r *reporter) advanced(told *api.HeartbeatRequest) bool {
	now := r.worker.HeartbeatRequest()
	return now.GetMountsVersion() != told.GetMountsVersion() || now.GetPlacementEpoch() != told.GetPlacementEpoch()
}

// sendReports streams the changes of cached blocks while the master listens.
func (r *reporter) sendReports(ctx context.Context) {
	retry := retries(max(r.interval, r.gather))
	for {
		select {
		case <-ctx.Done():
			return
		case r.heard = <-r.contact:
		case <-r.changes.wake:
		}
		full, deltas := r.changes.due()
		if !r.heard || (!full && deltas == 0) {
			continue // a wake that is lost here comes again with the next heartbeat
		}
		if !full && deltas < BatchSize && wait.For(ctx, r.gather) != nil {
			return
		}
		if err := r.report(ctx, full); err != nil {
			if ctx.Err() != nil {
				return
			}
			r.log.Debug("reporting blocks", "err", err)
			r.changes.needFull() // whether it arrived is not known
			if wait.For(ctx, retry.NextBackOff()) != nil {
				return
			}
			continue
		}
		if again, _ := r.changes.due(); !again {
			retry.Reset()
		} else if wait.For(ctx, retry.NextBackOff()) != nil { // it wants another full report
			return
		}
	}
}

// report sends a full report or one batch of changes.
func (r *reporter) report(ctx context.Context, full bool) error {
	if !full {
		return r.send(ctx, r.changes.take(BatchSize))
	}
	r.changes.takeFull()
	defer r.changes.endFull()
	left := locations(r.worker.Blocks())
	for first := true; ; first = false {
		n := min(len(left), fullPart)
		part := &api.ReportBlocksRequest{FullFirst: first, FullPart: true, FullLast: n == len(left), Cached: left[:n]}
		if err := r.send(ctx, part); err != nil || part.GetFullLast() {
			return err
		}
		left = left[n:]
	}
}

// send numbers a report and sends it. A master that does not know what came
// before it makes a full report due.
func (r *reporter) send(ctx context.Context, in *api.ReportBlocksRequest) error {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	r.sequence++
	in.Sequence = r.sequence
	in.WorkerId, in.StartEpoch = r.worker.Identity()
	reply, err := r.master.ReportBlocks(ctx, in)
	if err != nil {
		return errs.Wrap(err, "report blocks", r.addr)
	}
	if reply.GetNeedFull() {
		r.changes.needFull()
	}
	return nil
}
