package cachemaster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/events"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/invalidation"
	"millrace/cachemaster/memufs"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/size"
	"millrace/ufs"
)

type testFollower struct {
	grpc.BidiStreamingClient[api.FollowRequest, api.FollowReply]
}

// followNotices returns a follower that the master knows, and its first reply.
func (c *cluster) followNotices(t *testing.T, name string, heard uint64) (testFollower, *api.FollowReply) {
	t.Helper()
	stream, err := api.NewNoticeServiceClient(c.conn).Follow(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(&api.FollowRequest{Id: name, Name: name, HeardIndex: heard}); err != nil {
		t.Fatal(err)
	}
	first, err := stream.Recv()
	if err != nil {
		t.Fatal(err)
	}
	return testFollower{stream}, first
}

// confirm waits for the next notice, and confirms it.
func (f testFollower) confirm() (r *api.FollowReply, err error) {
	for r.GetIndex() == 0 {
		if r, err = f.Recv(); err != nil {
			return nil, err
		}
	}
	return r, f.Send(&api.FollowRequest{HeardIndex: r.GetIndex()})
}

func (f testFollower) want(t *testing.T, want string) uint64 {
	t.Helper()
	r, err := f.confirm()
	if got := noticeText(r); err != nil || got != want {
		t.Fatalf("heard %s, want %s: %v", got, want, err)
	}
	return r.GetIndex()
}

func noticeText(r *api.FollowReply) string { return fmt.Sprintf("%s %s", r.GetPaths(), r.GetTrees()) }

func (c *cluster) syncPath(t *testing.T, p string) (*api.SyncReply, error) {
	t.Helper()
	return api.NewNoticeServiceClient(c.conn).Sync(t.Context(), &api.SyncRequest{Path: []byte(p)})
}

func TestFollowersOfNotices(t *testing.T) {
	t.Parallel()
	cfg := testConfig()
	cfg.SyncPatience = size.Duration(time.Millisecond)
	c := start(t, t.TempDir(), map[string]*memufs.Store{"a": memufs.New(map[string]string{"d/f": "1"})}, cfg)
	c.mount(t, "/", "mem://a", nil)
	free := func() {
		if _, err := c.ns.Free(t.Context(), &api.FreeRequest{Path: []byte("/d")}); err != nil {
			t.Fatal(err)
		}
	}
	_, err := c.syncPath(t, "/typo")
	wantKind(t, "sync of nothing", err, errs.NotFound)
	if n, err := c.m.invalidations.TakeEvents(t.Context(), []events.Event{{Bucket: "foreign", Key: "k"}}); n != 0 || err != nil {
		t.Errorf("an event of another bucket: %d, %v", n, err)
	}

	f, _ := c.followNotices(t, "slow", 0)
	c.followNotices(t, "", 0)
	r, err := c.syncPath(t, "/")
	if all := r.GetFollowers(); err != nil || len(all) != 1 || all[0].GetName() != "slow" || all[0].GetHeard() {
		t.Fatalf("the silent one is not named alone: %v, %v", r, err)
	}
	heard := f.want(t, "[] [/]")
	free()
	f.want(t, "[] [/d]")
	for from, want := range map[uint64]string{0: "[] [/]", heard: "[] [/d]"} {
		if _, first := c.followNotices(t, "", from); noticeText(first) != want {
			t.Errorf("resumed at %d: %s, want %s", from, noticeText(first), want)
		}
	}

	many := make([]string, fsm.MaxNoticePaths+1)
	for i := range many {
		many[i] = fmt.Sprint("/big/", i%2, "/", i)
	}
	if _, err := c.m.invalidations.Post(t.Context(), many, nil); err != nil {
		t.Fatal(err)
	}
	f.want(t, "[] [/big]")
}

func TestSyncInterval(t *testing.T) {
	t.Parallel()
	s := memufs.New(map[string]string{"d/f": "1"})
	c := start(t, t.TempDir(), map[string]*memufs.Store{"a": s}, testConfig())
	for _, bad := range []string{"0s", "10ms", "often"} {
		_, err := c.ufs.AddUFS(t.Context(), &api.AddUFSRequest{Path: []byte("/m"), Uri: "mem://a", Options: map[string]string{"sync_interval": bad}})
		wantText(t, err, errs.Invalid, "sync_interval="+bad)
	}
	c.mount(t, "/m", "mem://a", map[string]string{"freshness": "never"}) // with the interval, it could post the tree after the first sync
	f, _ := c.followNotices(t, "", c.m.store.State().Notices.Last())
	_, err := c.ufs.SetUFS(t.Context(), &api.SetUFSRequest{Path: []byte("/m"), Options: map[string]string{"sync_interval": "1s"}})
	must.OK(t, err)
	f.want(t, "[] [/m]")
	s.Set("d/g", "1")
	f.want(t, "[/m/d/g] []")
	must.Eventually(t, "a sync finds nothing and posts nothing", func() bool {
		heard := c.m.store.State().Notices.Last()
		return c.m.invalidations.SyncDifferences(t.Context(), "/m") == nil && c.m.store.State().Notices.Last() == heard
	})
}

func TestNoticesAtEveryMaster(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 3, 3)
	g.cfg.SyncPatience = size.Duration(time.Minute)
	for _, d := range g.deps {
		d.UFS["s3"] = func(ctx context.Context, _ ufs.Config) (ufs.Store, error) {
			return d.UFS.Open(ctx, ufs.Config{URI: "mem://a"})
		}
	}
	g.startAll(3)
	// Calls are repeated, as clients do: a busy machine may change the leader.
	must.Eventually(t, "the bucket is bound, and all masters are known", func() bool {
		_, c := g.leader()
		_, err := c.ufs.AddUFS(t.Context(), &api.AddUFSRequest{Path: []byte("/"), Uri: "s3://b"})
		return err == nil && len(c.m.store.State().Masters) == 3
	})
	var confirming sync.WaitGroup
	t.Cleanup(confirming.Wait)
	for i, c := range g.up {
		must.Eventually(t, "each master takes events", func() bool {
			n, err := c.m.invalidations.TakeEvents(t.Context(), []events.Event{{Bucket: "b", Key: "f"}})
			return err == nil && n == 1
		})
		f, _ := c.followNotices(t, fmt.Sprint("mount ", i), 0)
		confirming.Go(func() {
			for err := error(nil); err == nil; {
				_, err = f.confirm()
			}
		})
	}
	synced := func(heard int, silent ...string) {
		var r *api.SyncReply
		must.Eventually(t, "a sync succeeds", func() bool {
			_, c := g.leader()
			r, _ = c.syncPath(t, "/")
			return r != nil && slices.Equal(r.GetSilentMasters(), silent)
		})
		if all := r.GetFollowers(); len(all) != heard || slices.ContainsFunc(all, func(f *api.NoticeFollower) bool { return !f.GetHeard() }) {
			t.Errorf("want %d who have heard: %v", heard, r)
		}
	}
	synced(3)
	leader, _ := g.leader()
	g.stop(leader)
	synced(2, fmt.Sprint("m", leader))
}

func TestOneUserCannotTakeAllSyncs(t *testing.T) {
	t.Parallel()
	slow := memufs.New(map[string]string{"f": "1"})
	c := start(t, t.TempDir(), map[string]*memufs.Store{"slow": slow, "b": memufs.New(map[string]string{"f": "1"})}, testConfig())
	c.mount(t, "/slow", "mem://slow", nil)
	c.mount(t, "/b", "mem://b", nil)
	syncAs := func(name, p string) {
		ctx, cancel := context.WithTimeout(authz.WithCaller(t.Context(), &authz.Caller{Rights: access.All(name)}), time.Minute)
		defer cancel()
		if _, err := c.m.invalidations.Sync(ctx, &api.SyncRequest{Path: []byte(p)}); err != nil {
			t.Errorf("sync of %s: %v", p, err)
		}
	}
	hold := make(chan struct{})
	slow.WaitFor(hold)
	var held sync.WaitGroup
	defer held.Wait()
	defer close(hold)
	for range invalidation.MaxSyncs + 1 {
		held.Go(func() { syncAs("ann", "/slow") })
	}
	must.Eventually(t, "ann has all syncs", func() bool { return c.m.invalidations.Syncs.Held("ann") == invalidation.MaxSyncs })
	syncAs("bob", "/b")
}
