package cachemaster

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/convert"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/security"
	"millrace/ufs"
	"millrace/ufs/localfs"
)

func writeThrough() map[string]string { return map[string]string{ufs.OptionWrite: ufs.WriteThrough} }

func (c *cluster) edit(t *testing.T, r *api.EditRequest) error {
	t.Helper()
	stream, err := api.NewWriteServiceClient(c.conn).Edit(t.Context())
	for r.Id = rand.Text(); err == nil; r = new(api.EditRequest) {
		_ = stream.Send(r) // the answer says what went wrong
		var reply *api.EditReply
		if reply, err = stream.Recv(); reply.GetFound() == nil {
			break
		}
	}
	return err
}

// triedStore is a local directory that counts looks and sweeps, and whose probe warns.
type triedStore struct {
	ufs.Store
	ufs.Uploader

	looks, sweeps atomic.Int64
}

type warningWriter struct {
	*triedStore
	ufs.Writer
}

func (s *triedStore) Sweep(context.Context) (int, error) { return int(s.sweeps.Add(1)), nil }

func (s *triedStore) Stat(ctx context.Context, p string) (ufs.Info, error) {
	s.looks.Add(1)
	return s.Store.Stat(ctx, p)
}

func (warningWriter) Probe(context.Context) ([]string, error) { return []string{"no conditions"}, nil }

func TestWritableUnderStore(t *testing.T) {
	t.Parallel()
	s, ctx := &triedStore{}, t.Context()
	open := func(ctx context.Context, cfg ufs.Config) (_ ufs.Store, err error) {
		s.Store, err = localfs.Open(ctx, cfg)
		w, _ := ufs.As[ufs.Writer](s.Store)
		return warningWriter{s, w}, err
	}
	c := startWith(t, Deps{UFS: ufs.Registry{"file": open}, GRPC: listen(t), Raft: listen(t), DataDir: t.TempDir()}, testConfig())
	must.Eventually(t, "the master leads", func() bool { return c.master.Ready() == nil })
	added, err := c.ufs.AddUFS(ctx, &api.AddUFSRequest{Path: []byte("/w"), Uri: "file://" + t.TempDir(), Options: writeThrough()})
	if err != nil || !slices.Equal(added.GetWarnings(), []string{"no conditions"}) {
		t.Fatalf("%v, %v", added, err)
	}
	follower, _ := c.followNotices(t, "mount", 0)
	if err := c.edit(t, &api.EditRequest{Op: api.EditOp_EDIT_OP_MKDIR, Path: []byte("/w/d")}); err != nil {
		t.Fatal(err)
	}
	follower.want(t, "[/w /w/d] []")

	// The notice has not cost the leader what it knows of the new directory.
	looks, writes := s.looks.Load(), api.NewWriteServiceClient(c.conn)
	const files = 300
	for i := range files {
		p := fmt.Append(nil, "/w/d/", i)
		if r, err := writes.OpenWrite(ctx, &api.OpenWriteRequest{Path: p}); err != nil || r.GetMountId() != added.GetMount().GetId() {
			t.Fatalf("%v, %v", r, err)
		}
		if _, err := writes.Committed(ctx, &api.CommittedRequest{Paths: [][]byte{p}}); err != nil {
			t.Fatal(err)
		}
	}
	must.Eventually(t, "all files are in notices", func() bool {
		paths, _ := c.m.store.State().Notices.Since(0)
		return len(convert.DistinctPaths(paths)) == files+2
	})
	if more, notices := s.looks.Load()-looks, len(c.m.store.State().Notices.Log); more > 0 || notices > files/2 {
		t.Errorf("%d looks and %d notices for %d files", more, notices, files)
	}
	must.Eventually(t, "uploads are swept again and again", func() bool {
		c.clock.advance(time.Hour)
		return s.sweeps.Load() >= 2
	})
}

func TestNewLeaderCoversLostNotices(t *testing.T) {
	t.Parallel()
	g := newGroup(t, 1, 1)
	g.deps[0].UFS["file"] = localfs.Open
	g.start(0)
	_, c := g.leader()
	_, err := c.ufs.AddUFS(t.Context(), &api.AddUFSRequest{Path: []byte("/r"), Uri: "mem://a", Options: writeThrough()})
	wantKind(t, "a store that cannot write", err, errs.Unsupported)
	c.mount(t, "/r", "mem://a", nil)
	c.mount(t, "/w", "file://"+t.TempDir(), writeThrough())
	before := c.m.store.State().Notices.Last()
	g.stop(0)
	c = g.start(0)
	must.Eventually(t, "the writable tree is posted", func() bool {
		_, trees := c.m.store.State().Notices.Since(before)
		return slices.Equal(trees, []string{"/w"})
	})
}

func TestWriteGrants(t *testing.T) {
	t.Parallel()
	g, dir := startSecured(t, security.Required), t.TempDir()
	g.m.deps.UFS["file"] = localfs.Open
	g.ok(nil, os.Chmod(dir, 0o750))
	g.mount(t, "/w", "file://"+dir, writeThrough())
	ann := g.user("ann", access.Write, "/w/a")
	g.grant("ann", access.Read, "/")
	do := func(op api.EditOp, p, to string) error {
		return ann.edit(t, &api.EditRequest{Op: op, Path: []byte(p), To: []byte(to)})
	}
	wantKind(t, "a link in place of her directory", do(api.EditOp_EDIT_OP_SYMLINK, "/w/a", "b"), errs.Permission)
	g.ok(nil, do(api.EditOp_EDIT_OP_MKDIR, "/w/a", ""))
	g.ok(nil, do(api.EditOp_EDIT_OP_SYMLINK, "/w/a/l", "sub/f"))
	wantKind(t, "a link upward", do(api.EditOp_EDIT_OP_SYMLINK, "/w/a/m", "../b"), errs.Permission)
	wantKind(t, "a rename out of her grant", do(api.EditOp_EDIT_OP_RENAME, "/w/a/l", "/w/l"), errs.Permission)
	g.grant("ann", access.Write, "/w/c")
	wantKind(t, "a link renamed into the place of a grant", do(api.EditOp_EDIT_OP_RENAME, "/w/a/l", "/w/c"), errs.Permission)

	entry := func(c *cluster, p string) *api.Entry {
		r, err := c.ns.Stat(t.Context(), &api.StatRequest{Path: []byte(p)})
		g.ok(nil, err)
		return r.GetEntry()
	}
	var root *api.Entry // a store that is slow to answer leaves it without attributes
	must.Eventually(t, "the root has attributes", func() bool {
		root = entry(g.cluster, "/w")
		return root.GetAttr() != nil
	})
	if !root.GetWritable() || root.GetAttr().GetMode() != 0o750 {
		t.Errorf("the root is %v", root)
	}
	for p, want := range map[string]bool{"/": false, "/w": false, "/w/a": true, "/w/a/l": true} {
		if e := entry(ann, p); e.GetWritable() != want {
			t.Errorf("she is told %v", e)
		}
	}
}

// batching is a store that removes all files of a batch but the last one.
type batching struct{ ufs.Store }

func (b batching) Unwrap() ufs.Store { return b.Store }

func (batching) Unlink(context.Context, ufs.Info, bool) error { return errs.Unsupported }

func (batching) RemoveFiles(_ context.Context, _ string, files []ufs.Object) ([]bool, error) {
	return append(slices.Repeat([]bool{true}, len(files)-1), false), nil
}

func TestBatchIsAuthorizedAndAuditedByFile(t *testing.T) {
	t.Parallel()
	g := startSecured(t, security.Required)
	g.m.deps.UFS["file"] = func(ctx context.Context, cfg ufs.Config) (ufs.Store, error) {
		s, err := localfs.Open(ctx, cfg)
		return batching{s}, err
	}
	g.mount(t, "/w", "file://"+t.TempDir(), writeThrough())
	ann := api.NewWriteServiceClient(g.user("ann", access.Write, "/w/a").conn)
	remove := func(names ...string) error {
		r := &api.RemoveFilesRequest{Path: []byte("/w/a")}
		for _, name := range names {
			r.Files = append(r.Files, &api.ListedFile{Name: []byte(name)})
		}
		_, err := ann.RemoveFiles(t.Context(), r)
		return err
	}
	wantKind(t, "a name outside of her grant", remove("one", "../b"), errs.Permission)
	g.ok(nil, remove("one", "two", "stays"))
	var log []byte
	must.Eventually(t, "the batch is in the audit log", func() bool {
		log, _ = os.ReadFile(g.auditLog) // it may not be there yet
		return strings.Count(string(log), `"RemoveFiles"`) == 2
	})
	got := regexp.MustCompile(`remove /w/a/\w+`).FindAllString(string(log), -1)
	if !slices.Equal(got, []string{"remove /w/a/one", "remove /w/a/two"}) {
		t.Errorf("the audit log:\n%s", log)
	}
}

func TestBatchSavesTheTimeOfItsDirectory(t *testing.T) {
	t.Parallel()
	g, dir := startSecured(t, security.Required), t.TempDir()
	g.m.deps.UFS["mem"] = func(ctx context.Context, cfg ufs.Config) (ufs.Store, error) {
		cfg.URI = "file://" + dir
		s, err := localfs.Open(ctx, cfg)
		return batching{s}, err
	}
	g.mount(t, "/w", "mem://objects", writeThrough())
	r := &api.RemoveFilesRequest{Path: []byte("/w/a"), Files: []*api.ListedFile{{Name: []byte("f")}}}
	g.ok(api.NewWriteServiceClient(g.user("ann", access.Write, "/w").conn).RemoveFiles(t.Context(), r))
	id := g.dirID("/w/a")
	if at, err := g.m.store.DirTime(id); at == 0 {
		t.Errorf("the batch returned before the time was saved: %v", err)
	}
}
