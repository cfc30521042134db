package writes

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/durable"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/internal/vfs"
	"millrace/internal/wait"
	"millrace/ufs"
	"millrace/ufs/localfs"
)

// These tests are about time, on a local directory. Parts, S3 and real processes are in
// test/cluster.

// rig is a service, its host, and an under-store whose Put can be delayed.
type rig struct {
	Host
	ufs.Writer

	t        *testing.T
	s        *Service
	stop     func() // returns when s has ended
	disk     *vfs.FaultyFS
	dir      string
	user     string // of the requests
	store    ufs.Store
	delay    time.Duration
	hung     bool                   // the delay does not end with the context
	fault    func(put func()) error // comes before each Put, which fails with its error
	parts    ufs.Uploader
	attempts int
	noLeader atomic.Bool
	retries  atomic.Bool // the service may store kept files by itself
	told     atomic.Int32
}

func withRig(t *testing.T, test func(*testing.T, *rig)) {
	t.Helper()
	withCapacity(t, 1<<20, test)
}

func withCapacity(t *testing.T, capacity int64, test func(*testing.T, *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, dir: t.TempDir()}
		var err error
		if r.store, err = localfs.Open(t.Context(), ufs.Config{URI: "file://" + r.dir, Options: map[string]string{ufs.OptionWrite: ufs.WriteThrough}}); err != nil {
			t.Fatal(err)
		}
		defer r.store.Close()
		r.Writer, _ = ufs.As[ufs.Writer](r.store)
		r.disk = vfs.Faulty(vfs.NewMem(1<<30, 1000))
		r.start(capacity)
		defer func() { r.stop() }()
		test(t, r)
	})
}

// start begins a run of the service on the rig's disk.
func (r *rig) start(capacity int64) {
	r.t.Helper()
	var err error
	disk := durable.Config{FS: r.disk, Dir: "/drafts", Capacity: capacity}
	r.s, err = New(disk, time.Minute, r, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
	r.says(err, "")
	ctx, cancel := context.WithCancel(r.t.Context())
	var g sync.WaitGroup
	g.Go(func() { r.s.Run(ctx) })
	r.stop = func() { cancel(); g.Wait() }
}

func (r *rig) Store(context.Context, uint64) (ufs.Store, func(), error) {
	if r.parts != nil {
		return struct {
			ufs.Store
			ufs.Writer
			ufs.Uploader
		}{r.store, r, r.parts}, func() {}, nil
	}
	return struct {
		ufs.Store
		ufs.Writer
	}{r.store, r}, func() {}, nil
}

func (r *rig) Put(ctx context.Context, d ufs.Draft, over string, body io.ReaderAt, size int64) (ufs.Info, error) {
	waiting := ctx
	if r.hung {
		waiting = context.WithoutCancel(ctx)
	}
	if err := wait.For(waiting, r.delay); err != nil {
		return ufs.Info{}, err
	}
	if r.fault != nil {
		if err := r.fault(func() { _, _ = r.Writer.Put(ctx, d, over, body, size) }); err != nil {
			return ufs.Info{}, err
		}
	}
	return r.Writer.Put(ctx, d, over, body, size)
}

func (r *rig) Reader(ctx context.Context, t *block.Ticket, _ bool) io.ReaderAt {
	return ReaderFunc(func(p []byte, off int64) error {
		body, err := r.store.Read(ctx, ufs.Object{Path: t.Path, Tag: t.Tag, Length: t.Length}, block.Extent{Offset: off, Length: int64(len(p))})
		if err != nil {
			return err
		}
		defer body.Close()
		_, err = io.ReadFull(body, p)
		return err
	})
}

func (r *rig) Announce(_ context.Context, in *api.CommittedRequest) (*api.CommittedReply, error) {
	if r.noLeader.Load() {
		return nil, errs.NotLeader
	}
	r.told.Add(int32(len(in.GetPaths())))
	return &api.CommittedReply{}, nil
}

func (*rig) AwaitHolders(context.Context, *api.AwaitHoldersRequest) error { return nil }

func (*rig) KeepAttributes(context.Context, *api.KeepAttributesRequest) (*api.KeepAttributesReply, error) {
	return &api.KeepAttributesReply{}, nil
}

func (r *rig) Target(mount uint64, path string) (Target, error) {
	if !r.retries.Load() {
		return Target{}, errs.ReadOnly
	}
	return Target{&api.UFSMount{Id: mount, BlockSize: block.DefaultBlockSize}, path[1:]}, nil
}

func (*rig) LoadLater(*block.Ticket) {}

// once sends a request about the file of a name.
func (r *rig) once(name string, in *api.DraftRequest, data string) error {
	in = proto.CloneOf(in) // the service keeps it
	in.Id, in.Path = cmp.Or(in.GetId(), strings.Repeat(name, 16)), []byte("/"+name)
	reply, err := r.s.Do(fairshare.WithUser(r.t.Context(), r.user), Target{&api.UFSMount{Id: 1, BlockSize: block.DefaultBlockSize}, name}, in, []byte(data))
	switch {
	case reply.GetPending():
		return errPending
	case len(reply.GetFailure()) > 0:
		return errors.New(string(reply.GetFailure()))
	}
	return err
}

func commitWithin(d time.Duration) *api.DraftRequest {
	return &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_COMMIT, Number: 1, Commit: &api.DraftCommit{UntilMs: time.Now().Add(d).UnixMilli()}}
}

func (r *rig) write(name, data string) error {
	return r.once(name, &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_WRITE, Number: 1}, data)
}

func (r *rig) commit(name string) error {
	for {
		if err := r.once(name, commitWithin(20*time.Second), ""); !errors.Is(err, errPending) {
			return err
		}
	}
}

// says wants an error with a text, or none without.
func (r *rig) says(err error, text string) {
	r.t.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		r.t.Fatalf("got %v, want %q", err, text)
	}
}

// endsWith wants the file a to have a content in the long run, and no draft to be left.
func (r *rig) endsWith(want string) {
	r.t.Helper()
	time.Sleep(2 * idleLife)
	if got, _ := os.ReadFile(filepath.Join(r.dir, "a")); string(got) != want || len(r.s.all()) > 0 || r.s.disk.Used() > 0 {
		r.t.Errorf("the file has %.20q, want %.20q; %d drafts take %d bytes", got, want, len(r.s.all()), r.s.disk.Used())
	}
}

func TestRepeatedCommitDoesNotWriteAgain(t *testing.T) {
	withRig(t, func(_ *testing.T, r *rig) {
		r.says(errors.Join(r.write("a", "ours"), r.commit("a"), os.WriteFile(filepath.Join(r.dir, "a"), []byte("theirs"), 0o600)), "")
		synctest.Wait()
		r.says(r.commit("a"), "")
		r.says(r.write("a", "ours"), "lost")
		r.endsWith("theirs")
	})
}

func TestStuckCommitFailsForGood(t *testing.T) {
	withRig(t, func(_ *testing.T, r *rig) {
		r.delay = 70 * time.Second
		r.says(errors.Join(r.write("a", "x"), r.commit("a")), "no progress for 1m0s")
		r.delay = 0
		r.says(r.commit("a"), "no progress")
		r.endsWith("")
	})
}

func TestHungUnderStoreHoldsNoWriter(t *testing.T) {
	withCapacity(t, 8<<20, func(t *testing.T, r *rig) {
		t.Helper()
		r.delay, r.hung = idleLife, true
		began := time.Now()
		var g sync.WaitGroup
		for i := range sender.MaxRequests + 1 {
			name := "a" + strings.TrimPrefix(strconv.Itoa(i), "0")
			g.Go(func() {
				if err := errors.Join(r.write(name, "x"), r.commit(name)); err == nil || !strings.Contains(err.Error(), "no progress") {
					t.Errorf("%s: %v", name, err)
				}
			})
		}
		g.Wait()
		if took := time.Since(began); took > 3*time.Minute {
			t.Errorf("the last writer waited for %v", took)
		}
		r.endsWith("")
	})
}

func TestHungSmallFilesHoldNoOtherWriter(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		t.Helper()
		small := func(name string) error {
			for {
				in := commitWithin(20 * time.Second)
				in.Number = 0
				if err := r.once(name, in, "x"); !errors.Is(err, errPending) {
					return err
				}
			}
		}
		r.delay, r.hung = idleLife, true
		var g sync.WaitGroup
		for i := range maxInMemory {
			g.Go(func() { _ = small("b" + strconv.Itoa(i)) }) // they fail as in the test above
		}
		g.Wait()
		r.says(small("a"), "an under-store that hangs")
		r.endsWith("")
		r.delay = 0
		r.says(small("c"), "")
	})
}

// A request that broke off does not make the commit of a whole file depend on what it replaces.
func TestRepeatedCommitOfThisRunWins(t *testing.T) {
	withRig(t, func(_ *testing.T, r *rig) {
		r.says(errors.Join(r.write("a", "ours"), os.WriteFile(filepath.Join(r.dir, "a"), []byte("theirs"), 0o600)), "")
		again := commitWithin(time.Minute)
		again.Commit.Repeated = true
		r.says(r.once("a", again, ""), "")
		r.endsWith("ours")
	})
}

func TestSpareWritesLeaveRoom(t *testing.T) {
	withRig(t, func(_ *testing.T, r *rig) {
		data := strings.Repeat("x", 400<<10)
		spare := func(number uint64) error {
			in := &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_WRITE, Number: number, Offset: int64(number) << 20, Spare: true}
			return r.once("b", in, data)
		}
		r.says(spare(1), "")
		r.says(spare(2), "half")
		r.says(errors.Join(r.write("a", data), r.commit("a")), "")
		r.endsWith(data)
	})
}

func TestCommitEndsWithItsWriter(t *testing.T) {
	for _, wanted := range []time.Duration{-time.Second, 20 * time.Second} {
		withRig(t, func(_ *testing.T, r *rig) {
			r.delay = wanted + time.Second/2
			r.says(errors.Join(r.write("a", "x"), r.once("a", commitWithin(wanted), "")), errPending.Error())
			r.endsWith("")
		})
	}
}

func TestDraftLivesAsLongAsItsWriter(t *testing.T) {
	withRig(t, func(_ *testing.T, r *rig) {
		r.says(errors.Join(r.write("a", "kept"), r.write("b", "forgotten")), "")
		for range 4 {
			time.Sleep(idleLife / 2)
			r.says(r.once("a", &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_KEEP}, ""), "")
		}
		r.says(r.commit("a"), "")
		r.says(r.commit("b"), "lost")
		r.endsWith("kept")
	})
}

func TestWritesWaitForUploadsAlone(t *testing.T) {
	withRig(t, func(_ *testing.T, r *rig) {
		half := strings.Repeat("x", 600<<10)
		r.delay = 10 * time.Second
		r.says(r.write("a", half), "")
		r.says(r.write("b", half), "worker.drafts_capacity")
		r.says(r.once("a", commitWithin(time.Minute), ""), errPending.Error())
		r.says(r.write("b", half), errPending.Error())
		r.says(r.commit("a"), "")
		synctest.Wait()
		r.says(r.write("b", half), "")
		r.endsWith(half)
	})
}

func TestLeaderIsToldWhenThereIsOne(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		t.Helper()
		r.noLeader.Store(true)
		r.says(errors.Join(r.write("a", "x"), r.commit("a")), "the under-store has the file")
		r.noLeader.Store(false)
		if r.endsWith("x"); r.told.Load() != 1 {
			t.Errorf("told of %d files", r.told.Load())
		}
	})
}
