package admit

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// gateUser asks for items, and notes what began.
type gateUser struct {
	t *testing.T
	g *Loads

	mu    sync.Mutex
	began []string
	ends  map[string]func()
}

// ask waits for an item in the background. Its first letter is its job.
func (u *gateUser) ask(ctx context.Context, name string, mount uint64, bytes int64) {
	go func() {
		item, err := u.g.Join(name[:1], 0).Begin(ctx, mount, bytes)
		if err != nil {
			return
		}
		u.mu.Lock()
		defer u.mu.Unlock()
		u.began = append(u.began, name)
		u.ends[name] = item.End
	}()
	synctest.Wait()
}

// over ends an item.
func (u *gateUser) over(name string) {
	end := u.ends[name]
	delete(u.ends, name)
	end() // which lets others begin
	synctest.Wait()
}

// want checks what began since the last call, whatever was first.
func (u *gateUser) want(what string, names ...string) {
	u.t.Helper()
	slices.Sort(u.began)
	if !slices.Equal(names, u.began) {
		u.t.Fatalf("%s: %v began, want %v", what, u.began, names)
	}
	u.began = nil
}

func newWindow(uint64) *Window { return &Window{} }

func gateTest(t *testing.T, items int, bytes int64, f func(ctx context.Context, u *gateUser)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		g := NewLoads(items, bytes, newWindow)
		u := &gateUser{t: t, g: g, ends: map[string]func(){}}
		f(ctx, u)
		cancel()
		synctest.Wait()
		for _, end := range u.ends {
			end()
		}
		if len(g.mounts) != 0 || g.running != (usage{}) {
			t.Errorf("at the end the gate holds %+v of %d mounts", g.running, len(g.mounts))
		}
	})
}

func TestLoadGateLeavesRoomForOtherMounts(t *testing.T) {
	gateTest(t, 2, 100, func(ctx context.Context, u *gateUser) {
		for _, name := range []string{"a1", "a2", "a3", "a4"} {
			u.ask(ctx, name, 1, 1)
		}
		u.want("a mount that hangs", "a1", "a2")
		u.ask(ctx, "b1", 2, 1)
		u.ask(ctx, "b2", 2, 1)
		u.ask(ctx, "b3", 2, 1)
		u.want("another mount", "b1", "b2")
		u.ask(ctx, "c1", 3, 1)
		u.want("a third one, when all is taken")
		u.over("b1")
		u.want("the mount with the fewest items is next", "c1")
		u.over("b2")
		u.want("then the one that has as few", "b3")
	})
}

func TestLoadGateBoundsBytes(t *testing.T) {
	gateTest(t, 10, 100, func(ctx context.Context, u *gateUser) {
		u.ask(ctx, "a1", 1, 60)
		u.ask(ctx, "a2", 1, 60)
		u.ask(ctx, "a3", 1, 10)
		u.want("up to the mount's bound, in order", "a1")
		u.ask(ctx, "b1", 2, 1000)
		u.want("an item that is larger than the bound", "b1")
		u.ask(ctx, "c1", 3, 60)
		u.ask(ctx, "d1", 4, 10)
		u.want("nobody passes who is next")
		u.over("a1")
		u.want("when there is room, who waits longest", "a2")
		u.over("b1")
		u.want("and more of it", "a3", "c1", "d1")
	})
}

func TestLoadGateWaitersLeave(t *testing.T) {
	gateTest(t, 1, 100, func(ctx context.Context, u *gateUser) {
		u.ask(ctx, "a1", 1, 1)
		gone, cancel := context.WithCancel(ctx)
		u.ask(gone, "a2", 1, 1)
		u.ask(ctx, "a3", 1, 1)
		cancel()
		synctest.Wait()
		u.over("a1")
		u.want("who left gets nothing", "a1", "a3")

		canceled, cancel := context.WithCancel(ctx)
		cancel()
		if _, err := u.g.Join("a", 0).Begin(canceled, 1, 1); !errors.Is(err, context.Canceled) {
			t.Errorf("acquire with an ended context: %v", err)
		}
	})
}

func TestLoadGateSharesAmongJobs(t *testing.T) {
	gateTest(t, 4, 100, func(ctx context.Context, u *gateUser) {
		for _, name := range []string{"a1", "a2", "a3", "a4", "a5", "a6", "b1", "b2", "b3"} {
			u.ask(ctx, name, 1, 1)
		}
		u.want("the second job begins at once", "a1", "a2", "a3", "a4", "b1")
		u.over("a1")
		u.over("a2")
		u.want("it passes those that came before", "b2")
		u.over("a3")
		u.want("until both have as many", "a5")
	})
}

func TestPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const mib = 1 << 20
		loads := NewLoads(1, 1, newWindow)
		p := loads.Join("J", mib)
		takes := func(n int64, want time.Duration) {
			t.Helper()
			began := time.Now()
			if err := p.Pay(t.Context(), n); err != nil || time.Since(began).Round(time.Millisecond) != want {
				t.Errorf("%d bytes took %v, want %v: %v", n, time.Since(began), want, err)
			}
		}
		takes(3*mib, 3*time.Second)
		time.Sleep(time.Hour) // of the bubble's clock
		takes(mib, time.Second-paceStep)
		time.AfterFunc(time.Second, func() { loads.Join("J", 9*mib) })
		takes(10*mib, 2*time.Second)
		time.AfterFunc(time.Second, func() { loads.Join("J", 0) })
		takes(1000*mib, time.Second)
		for range 3 {
			p.Leave()
		}
		if len(loads.jobs) != 0 {
			t.Error("a job without tasks is remembered")
		}
	})
}
