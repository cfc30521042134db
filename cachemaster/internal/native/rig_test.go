package native

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/blockmap"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/dirlease"
	"millrace/cachemaster/internal/invalidation"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/internal/treetest"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/cachemaster/writeback"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/internal/session"
	"millrace/ufs"
)

// volume is the ID of the rig's under-store, which is bound at the root.
const volume = 1

// faults are the chances of what goes wrong.
type faults struct {
	request float64 // a request to the bucket fails, loses its answer, or is delayed
	raft    float64 // a change loses its answer, and may or may not be committed
}

// rig is the masters of one under-store with write-back, in virtual time: the real state machine,
// namespace, service and uploader. Raft, the worker and the bucket are stand-ins.
type rig struct {
	t      *testing.T
	seed   uint64
	began  time.Time
	store  *fsm.Store
	bucket *bucket
	// subscriber is the mount that calls change and write.
	subscriber string
	// noRounds has changes logged as by release 3e567cdb, which names no writers.
	noRounds atomic.Bool
	// watch, if it is set, is called before a change of the trees, and its result after it.
	watch func(*api.TreeOp) func(*api.TreeResult)

	client, worker, segment uint64 // two sessions, and what the second one writes to

	history  history
	reads    atomic.Int64
	ample    atomic.Bool // the worker's space
	applying sync.Mutex
	index    uint64

	mu     sync.Mutex // also guards the bucket
	leader *leader    // nil while there is none
	faults faults
	disk   []byte // the segment
	stamps uint64
	open   []uint64 // inodes that the client has open
	trace  []string
}

// leader is one term.
type leader struct {
	*Server

	rig     *rig
	ctx     context.Context // the term
	stop    context.CancelFunc
	running sync.WaitGroup
}

// newRig is called within a synctest bubble. The URI says whether the bucket is a file system.
func newRig(t *testing.T, seed uint64, uri string, options map[string]string) *rig {
	t.Helper()
	store, err := fsm.Open(filepath.Join(t.TempDir(), "state"), nil)
	must.OK(t, err)
	r := &rig{t: t, seed: seed, began: time.Now(), store: store}
	r.bucket = newBucket(r, strings.HasPrefix(uri, "file:"))
	all := map[string]string{ufs.OptionWrite: ufs.WriteBack}
	maps.Copy(all, options)
	must.OK(t, r.command(
		fsm.Command{UseFeature: &fsm.UsedFeature{Name: "write-back"}}, fsm.Command{AddUFS: &fsm.AddUFS{
			Path: "/", URI: uri, Options: all, BlockSize: 64 << 20, Freshness: fsm.FreshTTL, TTLMillis: 60_000, Back: &fsm.Native{Key: []byte("key")},
		}}))
	r.client = r.commit(&api.TreeOp{Change: &api.TreeOp_OpenSession{OpenSession: &api.TreeSession{Owner: caller().Who()}}}).GetId()
	r.worker = r.commit(&api.TreeOp{Change: &api.TreeOp_OpenSession{OpenSession: &api.TreeSession{Worker: "w"}}}).GetId()
	r.segment = r.commit(r.stamped(r.worker, &api.TreeOp{Change: &api.TreeOp_Segments{Segments: &api.TreeSegments{Allocate: 1}}})).GetId()
	r.elect(nil)
	t.Cleanup(func() {
		closeNamespace(r.depose())
		if must.OK(t, store.Close()); t.Failed() {
			if !testing.Verbose() {
				r.trace = r.trace[max(len(r.trace)-60, 0):]
			}
			t.Log("what has happened, or without -v its end:\n" + strings.Join(r.trace, "\n"))
		}
	})
	return r
}

func caller() *authz.Caller {
	return &authz.Caller{Identity: security.Identity{Role: security.Worker}, Rights: access.All("tester")}
}

// logf adds to what a test that fails prints.
func (r *rig) logf(format string, a ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.note(format, a...)
}

// note is logf with the lock held.
func (r *rig) note(format string, a ...any) {
	r.trace = append(r.trace, fmt.Sprintf("%10.3f ", time.Since(r.began).Seconds())+fmt.Sprintf(format, a...))
}

func (r *rig) locked(do func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	do()
}

// dice returns a generator that depends on the seed, the time and a name, and not on the order in
// which goroutines run.
func (r *rig) dice(name string) *rand.Rand {
	h := fnv.New64a()
	fmt.Fprint(h, time.Now().UnixNano(), name)
	return rand.New(rand.NewPCG(r.seed, h.Sum64()))
}

// latency is mostly below usual, and now and then far above.
func latency(dice *rand.Rand, usual time.Duration) time.Duration {
	if dice.IntN(10) == 0 {
		usual *= 30
	}
	return 1 + time.Duration(dice.Int64N(int64(usual)))
}

// command applies commands, which also writes the trees to the file.
func (r *rig) command(commands ...fsm.Command) (err error) {
	r.applying.Lock()
	defer r.applying.Unlock()
	var logs []*raft.Log
	for _, c := range commands {
		data, failure := c.Encode()
		r.index++
		logs, err = append(logs, &raft.Log{Index: r.index, Data: data}), errors.Join(err, failure)
	}
	for _, answer := range r.store.ApplyBatch(logs) {
		result, _ := answer.(fsm.Result)
		err = errors.Join(err, result.Err)
	}
	return err
}

func (r *rig) commit(op *api.TreeOp) *api.TreeResult {
	r.applying.Lock()
	defer r.applying.Unlock()
	after := func(*api.TreeResult) {}
	if r.watch != nil {
		after = r.watch(op)
	}
	var check func(*tree.Tx) error
	r.read(func(t *tree.Tx) { check = treetest.CheckEffects(t, volume, op) })
	data, err := fsm.EncodeTreeOp(op)
	r.index++
	result, _ := r.store.Apply(&raft.Log{Index: r.index, Data: data}).(fsm.Result)
	if err = errors.Join(err, result.Err, r.store.Trees(check)); err != nil {
		r.t.Errorf("%v: %v", op, err)
	}
	after(result.Tree)
	return result.Tree
}

func (r *rig) stamped(session uint64, op *api.TreeOp) *api.TreeOp {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stamps++
	op.Volume, op.Stamp = volume, &api.Stamp{Session: session, Number: r.stamps}
	return op
}

// Trees is that of the store, and counts the leader's transactions.
func (r *rig) Trees(read func(*tree.Tx) error) error {
	r.reads.Add(1)
	return r.store.Trees(read)
}

func (r *rig) read(do func(*tree.Tx)) {
	err := r.store.Trees(func(t *tree.Tx) error {
		do(t)
		return nil
	})
	if err != nil {
		r.t.Error(err)
	}
}

func (r *rig) mount() fsm.Mount {
	m, _ := r.store.State().MountByID(volume)
	return m
}

// setThrough ends write=back, or with uncover removes the tree afterwards.
func (r *rig) setThrough(uncover bool) error {
	m := r.mount()
	options := maps.Clone(m.Options)
	options[ufs.OptionWrite] = ufs.WriteThrough
	return r.command(fsm.Command{SetUFS: &fsm.SetUFS{Path: m.Path, Was: m.Changed, Options: options, Freshness: m.Freshness, TTLMillis: m.TTLMillis, Uncover: uncover}})
}

// history is the rig's guard. It has evidence while vetoed is set.
type history struct{ vetoed atomic.Bool }

func (*history) UseEpochs(context.Context) error { return nil }
func (*history) Await(context.Context) error     { return nil }

func (h *history) Evidence() string {
	if h.vetoed.Load() {
		return "a worker has seen more"
	}
	return ""
}

// elect begins a term. The leader keeps the cache of an earlier one, if that is given.
func (r *rig) elect(earlier *leader) {
	log, l := slog.New(slog.DiscardHandler), &leader{rig: r}
	l.ctx, l.stop = context.WithCancel(authz.WithCaller(context.Background(), caller()))
	if earlier != nil {
		l.Server = earlier.Server
		l.Raft = l
	} else {
		open := func(context.Context, ufs.Config) (ufs.Store, error) { return r.bucket, nil }
		stores := namespace.NewStores(ufs.Registry{"s3": open, "file": open}, nil, nil, log)
		s := New(Deps{
			Raft: l, Store: r, Members: members.NewTable(members.Config{}, time.Now, r.store.State, blockmap.New(time.Now)),
			Stored: func(string) {}, Invalidations: noHolders{}, History: &r.history, Clock: await.SystemClock{}, Log: log,
			DirLeases: dirlease.New(await.SystemClock{}, log),
			Namespace: namespace.New(namespace.DefaultConfig(), time.Now, r.store.State, stores), Stores: stores,
			DirTime:  func(f *namespace.File) (time.Time, error) { return f.Info.MTime, nil },
			Majority: func() int { return 1 },
			Secure:   func() bool { return false },
			Uncover:  func(context.Context, fsm.Mount) error { return r.setThrough(true) },
		})
		s.Namespace.UseOverlay(Overlay{s})
		l.Server = &Server{Service: s, Entry: func(_ context.Context, f *namespace.File, _ bool) (*api.Entry, error) {
			return &api.Entry{Path: []byte(f.Path), Tag: []byte(f.Info.Tag), Size: f.Info.Size, Attr: wire.FromAttr(f.Info.Attr)}, nil
		}}
		s.Uploader = writeback.New(writeback.Deps{Trees: uploads{s}, Workers: worker{r}, Stores: uploads{s}, Log: log})
		s.Uploader.Ample = r.ample.Load
	}
	r.locked(func() { r.leader = l })
	l.running.Go(func() { l.Run(l.ctx) })
	l.running.Go(l.renewSessions)
	if earlier != nil {
		time.Sleep(6 * time.Second) // until then all files count as open, which would put their timers off
	}
	l.running.Go(func() { l.Uploader.Run(l.ctx) })
	time.Sleep(time.Microsecond)
}

func (l *leader) renewSessions() {
	for await.Sleep(l.ctx, l.Clock, session.RenewEvery) == nil {
		client := &api.RenewRequest{Session: l.rig.client}
		l.rig.locked(func() { client.Open = l.rig.open })
		_, _ = l.Renew(l.ctx, client) // it fails when the term has ended
		_, _ = l.Renew(l.ctx, &api.RenewRequest{Session: l.rig.worker})
	}
}

// depose ends the term, and returns its leader.
func (r *rig) depose() (l *leader) {
	l = r.current()
	l.stop()
	l.running.Wait()
	return l
}

func closeNamespace(l *leader) {
	l.Namespace.Close()
	l.Stores.Close()
}

// restart has time pass without a leader, which costs nothing. Then another master leads.
func (r *rig) restart(pause time.Duration) {
	r.logf("new leader in %v", pause)
	closeNamespace(r.depose())
	time.Sleep(pause)
	r.elect(nil)
}

// skip is restart with the same master.
func (r *rig) skip(pause time.Duration) {
	r.logf("same leader in %v", pause)
	l := r.depose()
	time.Sleep(pause)
	r.elect(l)
}

func (r *rig) current() *leader {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leader
}

// call repeats a call to the leader while it fails for the moment, as clients do.
func (r *rig) call(do func(*leader) error) error {
	for began := time.Now(); ; time.Sleep(time.Second + time.Since(began)/4) {
		if r.current().ctx.Err() != nil {
			r.restart(time.Second)
		}
		l := r.current()
		if err := do(l); l.ctx.Err() == nil && (!namespace.Passing(err) || errors.Is(err, errs.Busy)) {
			return err
		} else if time.Since(began) > time.Hour {
			r.t.Fatalf("a call has failed for an hour: %v", err)
		}
	}
}

// sleep lets time pass with a leader.
func (r *rig) sleep(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		if l := r.current(); await.Sleep(l.ctx, l.Clock, time.Until(end)) != nil {
			r.restart(time.Second)
		}
	}
}

var errDeposed error = errs.Errorf(errs.Unavailable, "this master does not lead any more")

func (l *leader) State() *fsm.State { return l.rig.store.State() }

func (l *leader) Leading() bool { return l.ctx.Err() == nil }

func (l *leader) Confirm(context.Context) error {
	if !l.Leading() {
		return errDeposed
	}
	return nil
}

// ApplyTree takes a moment before and after the commit. Half of its faults end the term.
func (l *leader) ApplyTree(_ context.Context, op *api.TreeOp) (result *api.TreeResult, _ error) {
	r, name := l.rig, fmt.Sprintf("%T", op.GetChange())
	for _, step := range op.GetKeySteps().GetSteps() {
		name += string(step.GetKey())
	}
	if r.noRounds.Load() {
		op.Writer = 0
	}
	dice, lost := r.dice(name), false
	r.locked(func() { lost = dice.Float64() < r.faults.raft })
	if time.Sleep(latency(dice, 3*time.Millisecond)); l.Leading() && (!lost || dice.IntN(2) == 0) {
		result = r.commit(op)
	}
	if time.Sleep(latency(dice, time.Millisecond)); lost {
		if r.logf("Raft loses an answer"); dice.IntN(2) == 0 {
			l.stop()
		}
		return nil, errDeposed
	}
	return result, l.Confirm(l.ctx)
}

// noHolders is Invalidations without mounts.
type noHolders struct{}

func (noHolders) Written(_, _ []string) {}

func (noHolders) NewDirs([]string) {}

func (noHolders) Hold(_, _ string, _ invalidation.Scope) {}

func (noHolders) AwaitHolders(context.Context, string, []string, []string) error { return nil }
