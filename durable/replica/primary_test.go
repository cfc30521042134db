package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/durable/segment"
	"millrace/internal/must"
	"millrace/internal/vfs"
	"millrace/internal/wait"
)

// slowLink leads to a secondary that takes so long for each message.
type slowLink struct {
	api.ReplicaServiceClient

	each time.Duration
}

func (l slowLink) Replicate(ctx context.Context, _ ...grpc.CallOption) (api.ReplicaService_ReplicateClient, error) {
	return &slowStream{pause: func(d time.Duration) error { return wait.For(ctx, d) }, send: l.each, length: segment.Start}, nil
}

// TestLaggingSecondaries writes ten messages' worth, and says for each secondary how long it takes for one.
func TestLaggingSecondaries(t *testing.T) {
	for name, c := range map[string]struct {
		links   []time.Duration
		dropped bool // the last one is, after maxLag
	}{
		"the only one is slow":         {[]time.Duration{time.Second}, false},
		"the only one hangs":           {[]time.Duration{time.Hour}, true},
		"both are slow":                {[]time.Duration{time.Second, time.Second}, false},
		"a quorum has left one behind": {[]time.Duration{0, 2 * time.Second}, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				at, links := &api.SegmentPlaces{Segment: 1, Quorum: 2, Replicas: []*api.ReplicaPlace{{Worker: "w"}}}, map[string]slowLink{}
				for i, each := range c.links {
					at.Replicas, links[fmt.Sprint(i)] = append(at.Replicas, &api.ReplicaPlace{Worker: fmt.Sprint(i)}), slowLink{each: each}
				}
				n := New(Config{
					Worker: "w", Disks: oneDisk(vfs.OS(), t.TempDir()), Leader: &pair{}, Stall: 2 * maxLag, Log: slog.New(slog.DiscardHandler),
					Dial: func(to *api.ReplicaPlace) (api.ReplicaServiceClient, error) { return links[to.GetWorker()], nil },
				})
				defer n.tasks.Close()
				began, data := time.Now(), make([]byte, block.MaxRecord)
				p, err := n.startPrimary(at, 1, false)
				must.OK(t, err)
				for range 10 * chunk / largestRecord {
					_, err := p.append(1, data)
					must.OK(t, err)
				}
				p.end(true)
				<-p.closed
				switch last := p.replicas[len(c.links)]; {
				case c.dropped && (!errors.Is(last.err, errLags) || time.Since(began) != maxLag):
					t.Errorf("it has ended after %v with %v, want it dropped after %v", time.Since(began), last.err, maxLag)
				case !c.dropped && last.synced != p.length:
					t.Errorf("it has synced %d of %d bytes: %v", last.synced, p.length, last.err)
				}
			})
		})
	}
}
