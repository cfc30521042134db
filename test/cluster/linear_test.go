package cluster

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"millrace/internal/must"
	"millrace/internal/testmode"
)

// TestLinearizable has clients change and read the mount table and the jobs
// while masters are killed and frozen at random, and looks for an order of all
// calls that explains every answer.
func TestLinearizable(t *testing.T) {
	t.Parallel()
	n := testmode.Seed(t)
	c := start(t, 3, 0, defaultTimers)
	uris, h := stores(t), NewHistory()
	c.run(t, "ufs", "add", "/set", uris[0])
	c.run(t, "ufs", "set", "/set", "ttl=1s") // the first time needs all masters
	ctx, quit := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer func() { quit(); wg.Wait() }()
	for i := range 5 {
		cl, err := c.Client(t.Context(), nil)
		must.OK(t, err)
		t.Cleanup(func() { _ = cl.Close() })
		p := h.Caller(i, cl, rand.New(rand.NewPCG(n, uint64(i))), uris)
		wg.Go(func() {
			for ctx.Err() == nil {
				if err := p.Call(ctx, 0); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	did := c.trouble(t, testmode.Size(3, 16), rand.New(rand.NewPCG(n, 99)))
	quit()
	wg.Wait()
	t.Logf("%d calls; %v", h.Len(), did)
	if err := h.Check(waitTimeout); err != nil {
		t.Error(err)
	}
}

// trouble kills and freezes one master after the other, mostly the leader,
// so many times, and returns how often it did what.
func (c *Cluster) trouble(t *testing.T, times int, rnd *rand.Rand) map[string]int {
	t.Helper()
	did := map[string]int{}
	pause := func(most time.Duration) {
		select {
		case <-time.After(time.Duration(rnd.Int64N(int64(most)))):
		case <-t.Context().Done():
		}
	}
	for range times {
		victim := c.Masters()[rnd.IntN(3)]
		if rnd.IntN(3) > 0 {
			victim = c.leader(t)
		}
		switch rnd.IntN(3) {
		case 0:
			did["killed"]++
			victim.Kill()
			pause(time.Second)
			must.OK(t, victim.Start())
		case 1:
			did["frozen"]++
			must.OK(t, victim.Pause())
			pause(4 * time.Second)
			must.OK(t, victim.Resume())
		default:
			did["restarted"]++
			must.OK(t, victim.Terminate(waitTimeout))
			must.OK(t, victim.Start())
		}
		must.OK(t, victim.Ready(bounded(t)))
		pause(time.Second)
	}
	return did
}

// TestTableFindsWrongAnswers: the model does not accept everything.
func TestTableFindsWrongAnswers(t *testing.T) {
	op := func(from, to int64, in call, out result) porcupine.Operation {
		return porcupine.Operation{Input: in, Call: from, Output: out, Return: to}
	}
	bind := op(0, 1, call{key: "/p", op: add, uri: "a"}, result{})
	for name, wrong := range map[string]porcupine.Operation{
		"lost":            op(2, 3, call{key: "/p", op: look}, result{}),
		"refused wrongly": op(2, 3, call{key: "/p", op: remove}, result{refused: true}),
		"bound twice":     op(2, 3, call{key: "/p", op: add, uri: "b"}, result{}),
		"changed wrongly": op(2, 3, call{key: "/p", op: change, ttl: "1s"}, result{refused: true}),
	} {
		if porcupine.CheckOperations(table(), []porcupine.Operation{bind, wrong}) {
			t.Errorf("%s: the model accepts it", name)
		}
	}
	unsure := op(0, 1<<62, call{key: "/p", op: add, uri: "a"}, result{unknown: true})
	for _, seen := range []string{"", "a"} {
		if !porcupine.CheckOperations(table(), []porcupine.Operation{unsure, op(2, 3, call{key: "/p", op: look}, result{uri: seen})}) {
			t.Errorf("after an outcome that is not known, %q is refused", seen)
		}
	}
}
