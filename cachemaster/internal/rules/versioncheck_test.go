package rules

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/memufs"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/ufs"
)

// namespaceOf returns a namespace with one under-store, and its state.
func namespaceOf(t *testing.T, at fsm.Path, store *memufs.Store) (*namespace.Namespace, *fsm.State) {
	t.Helper()
	st := &fsm.State{MountsVersion: 1, Mounts: []fsm.Mount{
		{ID: 1, Path: at, URI: "mem://s", BlockSize: block.MinBlockSize, Freshness: fsm.FreshTTL, TTLMillis: time.Hour.Milliseconds()},
	}}
	log := slog.New(slog.DiscardHandler)
	stores := namespace.NewStores(memufs.Registry(map[string]*memufs.Store{"s": store}), nil, ufs.NewWatch(nil, false, log), log)
	ns := namespace.New(namespace.DefaultConfig(), time.Now, func() *fsm.State { return st }, stores)
	t.Cleanup(func() {
		ns.Close()
		stores.Close()
	})
	return ns, st
}

// versionsWorker has one version of each of its files, and lists one file a page.
type versionsWorker struct {
	api.UnimplementedWorkerServiceServer

	files    []*api.FileVersions
	outdated chan []byte
}

func (w *versionsWorker) ListVersions(_ context.Context, r *api.ListVersionsRequest) (*api.ListVersionsReply, error) {
	i := slices.IndexFunc(w.files, func(f *api.FileVersions) bool { return string(f.GetPath()) > string(r.GetAfter()) })
	return &api.ListVersionsReply{Files: w.files[i : i+1], More: i+1 < len(w.files)}, nil
}

func (w *versionsWorker) MarkVersions(_ context.Context, r *api.MarkVersionsRequest) (*api.MarkVersionsReply, error) {
	for _, id := range r.GetOutdated() {
		w.outdated <- id
	}
	return &api.MarkVersionsReply{}, nil
}

// TestVersionCheckOfATree: of the files under a new pin, only the one that is gone is
// outdated, and not before the under-store says so.
func TestVersionCheckOfATree(t *testing.T) {
	t.Parallel()
	store := memufs.New(map[string]string{"d/a": "1", "d/gone": "2", "unruled": "3"})
	ns, st := namespaceOf(t, "/", store)
	ctx, w := t.Context(), &versionsWorker{outdated: make(chan []byte, 10)}
	if _, err := ns.Stat(ctx, "/d/newer", false); errs.KindOf(err) != errs.NotFound {
		t.Fatal(err)
	}
	store.Set("d/newer", "than the metadata cache")
	for _, p := range []string{"d/a", "d/gone", "d/newer", "unruled"} {
		info, err := store.Stat(ctx, p)
		if err != nil {
			t.Fatal(err)
		}
		id := ns.Ticket(&namespace.File{Mount: st.Mounts[0], Info: info}).FileID
		w.files = append(w.files, &api.FileVersions{Path: []byte(p), FileIds: [][]byte{id[:]}})
	}
	store.Remove("d/gone")
	store.Remove("unruled")

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	api.RegisterWorkerServiceServer(server, w)
	go func() { _ = server.Serve(l) }()
	defer server.Stop()
	pool := members.NewPool(security.Transport{}, time.Minute, nil)
	defer pool.Close()
	check := &versionCheck{
		state: func() *fsm.State { return st }, ns: ns, conns: pool, log: slog.New(slog.DiscardHandler),
		worker: members.Worker{ID: "w", Address: l.Addr().String()}, lookups: make(chan struct{}, 1),
	}
	round := func(want error, outdated int) {
		t.Helper()
		if err := check.checkNews(ctx); err != nil {
			t.Fatal(err)
		}
		if err := check.checkTrees(ctx); !errors.Is(err, want) || len(w.outdated) != outdated {
			t.Fatalf("%d versions are outdated, want %d: %v", len(w.outdated), outdated, err)
		}
	}
	round(nil, 0)
	st.Rules = fsm.Rules{Version: 1, List: []fsm.Rule{{Path: "/d", Settings: map[string]string{"pin": "yes"}}}}
	store.Fail(fmt.Errorf("away: %w", errs.Unavailable))
	round(errs.Unavailable, 0)
	store.Fail(nil)
	round(nil, 1)
	round(nil, 1)
	if id := <-w.outdated; !slices.Equal(id, w.files[1].GetFileIds()[0]) {
		t.Errorf("%x is outdated", id)
	}
}
