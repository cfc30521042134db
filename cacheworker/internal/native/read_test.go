package native

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/durable/replica"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/objmeta"
	"millrace/internal/rpcconn"
	"millrace/internal/security"
	"millrace/internal/session"
	"millrace/ufs"
	"millrace/ufs/localfs"
)

// scriptedLeader gives its replies in turn, and the last one for ever.
type scriptedLeader struct {
	api.UnimplementedSegmentServiceServer

	mu      sync.Mutex
	replies []*api.ExtentsReply
}

func (l *scriptedLeader) Extents(context.Context, *api.ExtentsRequest) (*api.ExtentsReply, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	reply := l.replies[0]
	if len(l.replies) > 1 {
		l.replies = l.replies[1:]
	}
	return reply, nil
}

func serviceOver(t *testing.T, below ufs.Store, replies []*api.ExtentsReply) *Service {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must.OK(t, err)
	server := grpc.NewServer()
	api.RegisterSegmentServiceServer(server, &scriptedLeader{replies: replies})
	var serving, users sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) })
	cc, err := rpcconn.Dial(l.Addr().String(), security.Transport{})
	must.OK(t, err)
	t.Cleanup(func() {
		must.OK(t, cc.Close())
		server.Stop()
		serving.Wait()
		users.Wait() // every reader has released the under-store
	})
	return New(Config{
		Replicas:   replica.Config{Log: slog.New(slog.DiscardHandler)},
		CallLeader: func(ctx context.Context, call session.Attempt) error { return call(ctx, cc) },
		UnderStore: func(context.Context, uint64) (ufs.Store, func(), error) {
			users.Add(1)
			return below, users.Done, nil
		},
	})
}

func TestReadsFollowTheirBytes(t *testing.T) {
	dir := t.TempDir()
	must.OK(t, os.WriteFile(filepath.Join(dir, "key"), []byte("0123456789 and what was appended"), 0o644))
	below, err := localfs.Open(t.Context(), ufs.Config{URI: "file://" + dir})
	must.OK(t, err)
	defer below.Close()
	info, err := below.Stat(t.Context(), "key")
	must.OK(t, err)
	then := time.Unix(1e9, 0)
	in := func(path, tag string, rewriting bool) *api.ExtentsReply {
		return &api.ExtentsReply{Object: &api.StoredObject{Path: []byte(path), Tag: []byte(tag), Size: info.Size}, Rewriting: rewriting, MtimeNs: then.UnixNano()}
	}
	there := in("key", info.Tag, false)
	freed := &api.ExtentsReply{
		End: 10, MtimeNs: then.UnixNano(), Places: map[uint64]*api.SegmentPlaces{1: {Segment: 1}},
		Extents: []*api.TreeExtent{{Length: 10, Segment: 1, Position: 16, Stride: 10}},
	}
	for name, tc := range map[string]struct {
		replies []*api.ExtentsReply
		want    error
	}{
		"in an object":         {[]*api.ExtentsReply{there}, nil},
		"segments freed":       {[]*api.ExtentsReply{freed, there}, nil},
		"key moved":            {[]*api.ExtentsReply{in("old", info.Tag, false), there}, nil},
		"stored anew":          {[]*api.ExtentsReply{in("key", "1-1-1", true), in("key", "1-1-1", true), there}, nil},
		"still being stored":   {[]*api.ExtentsReply{in("key", "1-1-1", true)}, errs.Unavailable},
		"replaced by somebody": {[]*api.ExtentsReply{in("key", "1-1-1", false)}, errs.Stale},
		"removed by somebody":  {[]*api.ExtentsReply{in("old", info.Tag, false)}, errs.Stale},
	} {
		t.Run(name, func(t *testing.T) {
			var got []byte
			var m objmeta.Metadata
			body, err := serviceOver(t, below, tc.replies).Store(1).Read(t.Context(), ufs.Object{Length: 10, Metadata: &m}, block.Extent{Offset: 2, Length: 7})
			if err == nil {
				got, err = io.ReadAll(body)
				must.OK(t, body.Close())
			}
			if !errors.Is(err, tc.want) || err == nil && (string(got) != "2345678" || m.Modified() != then.Unix()) {
				t.Fatalf("read %q of %d (%v), want the error %v", got, m.Modified(), err, tc.want)
			}
		})
	}
}
