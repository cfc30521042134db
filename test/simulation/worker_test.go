package simulation

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/tree"
	"millrace/durable/diskset"
	"millrace/durable/replica"
	"millrace/internal/errs"
	"millrace/internal/session"
	"millrace/internal/vfs"
	"millrace/internal/wait"
)

// The defaults of a worker.
const (
	stall         = time.Minute
	masterTimeout = 5 * time.Second
	leaderPause   = 100 * time.Millisecond
)

// worker is a registered worker, and its host. world.mu guards what others than the history read.
type worker struct {
	id, domain string
	disk       *vfs.MemFS
	ailments   ailments
	run        *run // the last

	silent                        time.Time // since when the masters do not hear it; zero if they do
	left, unheard, draining, gone bool
}

func (k *worker) up() bool {
	return !k.left && !k.unheard && (k.silent.IsZero() || time.Since(k.silent) < suspectAfter)
}

// run is one run of a worker, as cacheworker/internal/native has it. It implements replica.Leader.
type run struct {
	*process

	w       *world
	worker  *worker
	files   *vfs.MemFS
	node    *replica.Node
	session *session.Keeper
	serving context.Context
	stop    context.CancelFunc // in good order
	users   sync.WaitGroup     // added to under world.mu, while it is serving
	inlines atomic.Bool        // the leader has allowed it
}

func (w *world) addWorker(domain string) {
	k := &worker{id: fmt.Sprint("w", w.joined), domain: domain, disk: newDisk()}
	w.joined++
	w.note("%s joins in %s", k.id, domain)
	w.start(k)
	w.change(func() { w.workers = append(w.workers, k) })
}

// start starts a worker, unless it serves or is gone for good.
func (w *world) start(k *worker) {
	if k.gone || k.run != nil && k.run.serving.Err() == nil {
		return
	} else if k.run != nil {
		w.kill(k, false)
		w.note("%s starts", k.id)
	}
	r := &run{process: newProcess(k.id), w: w, worker: k, files: k.disk.View()}
	r.serving, r.stop = context.WithCancel(r.life)
	r.session = session.NewKeeper(r.callLeader, func(ctx context.Context, _ *grpc.ClientConn) (uint64, error) {
		result, err := r.propose(ctx, &api.TreeOp{Change: &api.TreeOp_OpenSession{OpenSession: &api.TreeSession{Worker: k.id}}})
		return result.GetId(), err
	})
	d := disk{r.files, r}
	r.node = replica.New(replica.Config{
		Worker: k.id, Domain: k.domain, Disks: diskset.New(diskset.Disk{Health: d, FS: d, Dir: dir}), Leader: r, Stall: stall, Log: w.logger(k.id),
		Bound: func() bool { return true },
		Dial: func(at *api.ReplicaPlace) (api.ReplicaServiceClient, error) {
			return w.dial(r.process, at.GetAddress())
		},
	})
	w.change(func() { k.run, k.left = r, false })
	w.running.Go(r.serve)
}

// kill ends a worker's process. If its host goes dark too, nobody is told.
func (w *world) kill(k *worker, dark bool) {
	w.change(func() {
		k.run.paused, k.run.dark = false, dark
		k.run.end()
		k.run.files.Kill()
	})
}

func (r *run) serve() {
	r.node.Run(r.serving)
	r.users.Wait()
	r.session.Release(r.life, func(ctx context.Context, _ *grpc.ClientConn, id uint64) error {
		_, err := r.propose(ctx, endOf(id))
		return err
	})
	if r.w.awake(r.process) == nil {
		r.w.change(r.end)
	}
}

// callLeader repeats an attempt until the leader has answered it.
func (r *run) callLeader(ctx context.Context, attempt session.Attempt) error {
	for {
		within, cancel := context.WithTimeout(ctx, masterTimeout)
		err := attempt(within, nil)
		cancel()
		if kind := errs.KindOf(err); kind != errs.NotLeader && kind != errs.Unavailable && kind != errs.Timeout {
			return err
		}
		if wait.For(ctx, leaderPause) != nil {
			return errs.E(errs.Unavailable, "", "", fmt.Errorf("no leader has answered: %s", err.Error()))
		}
	}
}

// ask is one attempt of a call to the leader.
func ask[R any](ctx context.Context, r *run, handle func(context.Context, *term) (R, error)) (R, error) {
	m := r.w.leader()
	return exchange(ctx, r.w.newCall(r.process, m.process), func(ctx context.Context) (R, error) { return handle(ctx, m) })
}

func (r *run) propose(ctx context.Context, op *api.TreeOp) (*api.TreeResult, error) {
	return ask(ctx, r, func(ctx context.Context, m *term) (*api.TreeResult, error) {
		result, err := m.apply(ctx, op)
		if len(result.GetRewrite()) > 0 {
			return result, nil
		}
		return result, err
	})
}

func (r *run) Session() uint64 { return r.session.Current() }

func (r *run) Renew(ctx context.Context, disk *api.DiskReport) (reply *api.RenewReply, _ error) {
	err := r.session.Renew(ctx, func(ctx context.Context, _ *grpc.ClientConn, id uint64) (_ bool, err error) {
		reply, err = ask(ctx, r, func(_ context.Context, m *term) (*api.RenewReply, error) { return m.renew(id, disk) })
		return reply.GetExpired(), err
	})
	r.inlines.Store(len(reply.GetInline()) > 0)
	return reply, err
}

func (r *run) ChangeSegments(ctx context.Context, request *api.ChangeSegmentsRequest) (allocated []*api.SegmentPlaces, holder uint64, _ error) {
	err := r.session.Change(ctx, func(ctx context.Context, _ *grpc.ClientConn, stamp session.Stamp) (bool, error) {
		sent := proto.CloneOf(request)
		sent.Op.Stamp = wire.FromStamp(stamp)
		reply, err := ask(ctx, r, func(ctx context.Context, m *term) (*api.ChangeSegmentsReply, error) {
			return m.changeSegments(ctx, sent)
		})
		allocated, holder = reply.GetAllocated(), stamp.Session
		return reply.GetExpired(), err
	})
	r.w.raft.with(func(*tree.Tx) {
		for _, s := range allocated {
			r.w.raft.received[s.GetSegment()] = true
		}
	})
	return allocated, holder, err
}
