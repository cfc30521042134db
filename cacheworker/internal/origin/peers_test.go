package origin

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/internal/breaker"
	"millrace/internal/errs"
)

// finderFunc is a master that is asked who has blocks.
type finderFunc func(*api.FindBlocksRequest) (*api.FindBlocksReply, error)

func (f finderFunc) FindBlocks(_ context.Context, in *api.FindBlocksRequest, _ ...grpc.CallOption) (*api.FindBlocksReply, error) {
	return f(in)
}

func only(masters ...api.LocationServiceClient) func() []api.LocationServiceClient {
	return func() []api.LocationServiceClient { return masters }
}

func key(i int) block.Key { return block.Key{Index: uint32(i)} }

// TestLocatorBatches: what is asked while a question is under way goes with
// one further question, and each gets its own answer.
func TestLocatorBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		goOn := make(chan struct{})
		var sizes []int
		l := newLocator(only(finderFunc(func(in *api.FindBlocksRequest) (*api.FindBlocksReply, error) {
			sizes = append(sizes, len(in.GetBlocks()))
			<-goOn
			out := &api.FindBlocksReply{Others: 1}
			for i, hash := range in.GetBlocks() {
				out.Workers = append(out.Workers, &api.Holder{Id: fmt.Sprint(hash)})
				out.Blocks = append(out.Blocks, &api.Holders{Workers: []uint32{uint32(i), 1 << 20}})
			}
			return out, nil
		})), "self", time.Minute, slog.New(slog.DiscardHandler))
		var g sync.WaitGroup
		ask := func(i int) {
			g.Go(func() {
				got, _ := l.find(t.Context(), key(i), 1, "")
				if len(got) != 1 || got[0].GetId() != fmt.Sprint(key(i).LocationHash()) {
					t.Errorf("block %d is at %v", i, got)
				}
			})
			synctest.Wait()
		}
		ask(0)
		for i := range locateBatch + 10 {
			ask(i)
		}
		close(goOn)
		g.Wait()
		if len(sizes) != 3 || sizes[0] != 1 || sizes[1]+sizes[2] != locateBatch+10 {
			t.Errorf("questions of %v blocks", sizes)
		}
	})
}

// TestLocatorAsksWhoAnswers: after a failure nobody is asked for a moment, and
// then the next master; nor where there is no other worker, until the placement
// changes.
func TestLocatorAsksWhoAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked [2]int
		alone := false
		bad := finderFunc(func(*api.FindBlocksRequest) (*api.FindBlocksReply, error) {
			asked[0]++
			return nil, errs.Unavailable
		})
		good := finderFunc(func(*api.FindBlocksRequest) (*api.FindBlocksReply, error) {
			asked[1]++
			if alone {
				return &api.FindBlocksReply{}, nil
			}
			return &api.FindBlocksReply{
				Others: 1, Workers: []*api.Holder{{Id: "w"}}, Blocks: []*api.Holders{{Workers: []uint32{0}}},
			}, nil
		})
		l := newLocator(only(bad, good), "self", time.Minute, slog.New(slog.DiscardHandler))
		for i, step := range []struct {
			epoch      uint64
			after      time.Duration
			alone      bool
			bad, good  int
			wantHolder bool
		}{
			{1, 0, false, 1, 0, false},
			{1, 0, false, 1, 0, false},
			{1, locatePause, false, 1, 1, true},
			{1, 0, false, 1, 2, true},
			{1, 0, true, 1, 3, false},
			{1, 0, false, 1, 3, false},
			{2, 0, false, 1, 4, true},
		} {
			time.Sleep(step.after)
			alone = step.alone
			holders, _ := l.find(t.Context(), key(0), step.epoch, "")
			if asked != [2]int{step.bad, step.good} || (len(holders) == 1) != step.wantHolder {
				t.Errorf("step %d: asked %v, holders %v", i, asked, holders)
			}
		}
	})
}

// TestPeersAreBounded forgets the one that was unused for longest, and avoids
// one that fails for longer each time.
func TestPeersAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newConnections(blockio.DefaultClientConfig())
		holder := func(i int) *api.Holder {
			return &api.Holder{Id: fmt.Sprint("w", i), Addresses: &api.WorkerAddresses{Data: fmt.Sprint("h:", i)}}
		}
		for i := range maxPeers + 1 {
			time.Sleep(time.Millisecond)
			if _, err := p.peer(holder(i)); err != nil {
				t.Fatal(err)
			}
		}
		if kept := p.known.Contains("w0"); kept || p.known.Len() != maxPeers {
			t.Errorf("%d workers are known, the oldest among them: %v", p.known.Len(), kept)
		}
		for _, seconds := range []int{1, 2, 4, 8, 10, 10} {
			pause := time.Duration(seconds) * time.Second
			p.record(holder(5), errs.E(errs.Timeout, "", "", nil))
			p.record(holder(5), errs.E(errs.Timeout, "", "", nil)) // another one that waited for it
			time.Sleep(pause - time.Nanosecond)
			if _, err := p.peer(holder(5)); err == nil {
				t.Errorf("asked before %v are over", pause)
			}
			time.Sleep(time.Nanosecond)
			if _, err := p.peer(holder(5)); err != nil {
				t.Errorf("after %v: %v", pause, err)
			}
			_, err := p.peer(holder(5))
			p.record(holder(5), err) // that nobody asks it says nothing about it
			if err == nil {
				t.Errorf("after %v many ask it at once", pause)
			}
		}
		p.record(holder(5), errs.NotCached)
		p.record(holder(5), errs.E(errs.Unavailable, "", "", nil))
		time.Sleep(breaker.MinPause)
		if _, err := p.peer(holder(5)); err != nil {
			t.Errorf("an answer does not close the breaker: %v", err)
		}
		moved := holder(5)
		moved.Addresses.Data = "elsewhere:1"
		p.record(holder(5), errs.E(errs.Unavailable, "", "", nil))
		if x, err := p.peer(moved); err != nil || x.address != "elsewhere:1" {
			t.Errorf("at its new address: %v, %v", x, err)
		}
	})
}
