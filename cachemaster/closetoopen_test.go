package cachemaster

import (
	"slices"
	"testing"
	"time"

	"millrace/api"
	"millrace/internal/must"
	"millrace/ufs/localfs"
)

// subscribe returns a follower that takes direct invalidations, and has confirmed none of the log.
func (c *cluster) subscribe(t *testing.T, id string) testFollower {
	t.Helper()
	stream, err := api.NewNoticeServiceClient(c.conn).Follow(t.Context())
	must.OK(t, err)
	must.OK(t, stream.Send(&api.FollowRequest{Id: id, Name: id, TakesDirect: true}))
	_, err = stream.Recv()
	must.OK(t, err)
	return testFollower{stream}
}

// held tells the leader of a file, and returns whether its writer has to wait.
func (c *cluster) held(t *testing.T, writer, p string) bool {
	t.Helper()
	r, err := api.NewWriteServiceClient(c.conn).Committed(t.Context(), &api.CommittedRequest{Paths: [][]byte{[]byte(p)}, Subscribers: []string{writer}})
	must.OK(t, err)
	return slices.Equal(r.GetHeld(), []bool{true})
}

func TestWhoHoldsAName(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 1, 1)
	g.deps[0].UFS["file"] = localfs.Open
	g.start(0)
	_, c := g.leader()
	c.mount(t, "/w", "file://"+t.TempDir(), writeThrough())
	for _, dir := range []string{"/w/own", "/w/shared"} {
		must.OK(t, c.edit(t, &api.EditRequest{Op: api.EditOp_EDIT_OP_MKDIR, Path: []byte(dir)}))
	}
	c.subscribe(t, "writer")
	c.subscribe(t, "reader")
	for id, p := range map[string]string{"writer": "/w/own/f", "reader": "/w/shared/f", "not connected": "/w/own/f", "": "/w/own/f"} {
		_, err := c.ns.Stat(t.Context(), &api.StatRequest{Path: []byte(p), Subscriber: id})
		must.OK(t, err)
	}
	if c.held(t, "writer", "/w/own/f") || !c.held(t, "writer", "/w/shared/f") {
		t.Error("the writer is to wait for the reader's directory alone")
	}

	before := c.m.store.State().Notices.Last() // the binding has posted the tree too
	g.stop(0)
	g.start(0)
	_, c = g.leader()
	reader := c.subscribe(t, "reader")
	c.clock.advance(2 * time.Second)
	if !c.held(t, "writer", "/w/own/f") {
		t.Error("a new leader takes the answers of the last one for dropped")
	}
	must.Eventually(t, "the writable tree is posted", func() bool {
		_, trees := c.m.store.State().Notices.Since(before)
		return slices.Contains(trees, "/w")
	})
	must.OK(t, reader.Send(&api.FollowRequest{HeardIndex: c.m.store.State().Notices.Last()}))
	must.Eventually(t, "the reader holds nothing any more", func() bool { return !c.held(t, "writer", "/w/own/f") })
}
