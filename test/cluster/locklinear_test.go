package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/internal/must"
	"millrace/internal/testmode"
	"millrace/test/opener"
)

const (
	lockHolders = 4
	lockedBytes = 4
	// flockByte stands for the lock of flock(2) in the model.
	flockByte = lockedBytes
)

// The modes of a byte, as the model has them.
const (
	unlocked = iota
	shared
	exclusive
)

// lockModes is the state of the model: the mode in which each holder has each byte.
type lockModes [lockHolders][lockedBytes + 1]int

// lockCall sets or tests the bytes from first to last, and has the outcome.
type lockCall struct {
	owner, first, last, mode int
	test, refused            bool
	found                    *lockCall // the lock that a test reports, by nobody in particular
}

// step reports whether a call has the right outcome, and returns the state after it.
func (s lockModes) step(c lockCall) (bool, lockModes) {
	conflict, found := false, c.found == nil
	for owner, modes := range s {
		for i := c.first; i <= c.last && owner != c.owner; i++ {
			if min(modes[i], c.mode) != unlocked && max(modes[i], c.mode) == exclusive {
				first, last := i, i
				for first > 0 && modes[first-1] == modes[i] {
					first--
				}
				for last < lockedBytes-1 && modes[last+1] == modes[i] {
					last++
				}
				conflict, found = true, found || *c.found == lockCall{first: first, last: last, mode: modes[i]}
			}
		}
	}
	for i := c.first; i <= c.last && !c.test && !conflict; i++ {
		s[c.owner][i] = c.mode
	}
	return conflict == c.refused && found, s
}

func checkLockCalls(history []porcupine.Operation) porcupine.CheckResult {
	return porcupine.CheckOperationsTimeout(porcupine.Model{
		Init: func() any { return lockModes{} },
		Step: func(state, input, _ any) (bool, any) { return state.(lockModes).step(input.(lockCall)) },
	}, history, waitTimeout)
}

// do makes the call, and enters its outcome.
func (c *lockCall) do(f opener.File) (err error) {
	types := []int16{unix.F_UNLCK, unix.F_RDLCK, unix.F_WRLCK}
	l := unix.Flock_t{Type: types[c.mode], Start: int64(c.first), Len: int64(c.last - c.first + 1)}
	switch {
	case c.first == flockByte:
		err = f.Lock(opener.Flock, []int{unix.LOCK_UN, unix.LOCK_SH, unix.LOCK_EX}[c.mode]|unix.LOCK_NB)
	case c.test:
		if l, err = f.Fcntl(unix.F_GETLK, l); l.Type != unix.F_UNLCK {
			c.refused, c.found = true, &lockCall{first: int(l.Start), last: int(l.Start + l.Len - 1), mode: slices.Index(types, l.Type)}
		}
	default:
		_, err = f.Fcntl(unix.F_SETLK, l)
	}
	if errors.Is(err, unix.EAGAIN) {
		c.refused, err = true, nil
	}
	return err
}

// randomLockCall never converts a lock of flock(2), which is not atomic.
func randomLockCall(rnd *rand.Rand, flocked bool) lockCall {
	a, b := rnd.IntN(lockedBytes), rnd.IntN(lockedBytes)
	c := lockCall{first: min(a, b), last: max(a, b), mode: shared + rnd.IntN(2)}
	switch choice := rnd.IntN(30); {
	case choice == 0: // seldom, since a refusal takes up to 0.2 s
		if c.first, c.last = flockByte, flockByte; flocked {
			c.mode = unlocked
		}
	case choice < 16:
		c.test = true
	case choice < 23:
		c.mode = unlocked
	}
	return c
}

// contendForLocks has programs on the mounts lock a file at random. advance waits until each has made
// some more calls, and check stops them.
func contendForLocks(t *testing.T, path string, mounts ...*Process) (advance, check func()) {
	t.Helper()
	seed, began := testmode.Seed(t), time.Now()
	var histories [lockHolders][]porcupine.Operation
	var calls [lockHolders]atomic.Int64
	var stopping atomic.Bool
	callers, ctx := errgroup.WithContext(t.Context())
	for owner := range lockHolders {
		f := openIn(t, program(t), mounts[owner%len(mounts)].MountPoint+path, os.O_RDWR)
		callers.Go(func() error {
			for rnd, flocked := rand.New(rand.NewPCG(seed, uint64(owner))), false; !stopping.Load(); calls[owner].Add(1) {
				c, from := randomLockCall(rnd, flocked), time.Since(began)
				if err := c.do(f); err != nil {
					return fmt.Errorf("%+v: %w", c, err)
				} else if c.owner = owner; c.first == flockByte && !c.refused {
					flocked = !flocked
				}
				histories[owner] = append(histories[owner], porcupine.Operation{ClientId: owner, Input: c, Call: int64(from), Return: int64(time.Since(began))})
			}
			return nil
		})
	}
	advance = func() {
		t.Helper()
		for owner := range calls {
			goal := calls[owner].Load() + 40
			must.Eventually(t, "the programs advance", func() bool { return calls[owner].Load() >= goal || ctx.Err() != nil })
		}
	}
	return advance, func() {
		t.Helper()
		stopping.Store(true)
		must.OK(t, callers.Wait())
		history := slices.Concat(histories[:]...)
		if got := checkLockCalls(history); got != porcupine.Ok {
			t.Errorf("%s: the %d calls are not linearizable: %s", path, len(history), got)
		} else {
			t.Logf("%s: %d calls are linearizable", path, len(history))
		}
	}
}

// TestLocksAreLinearizable has two programs on each of two mounts.
func TestLocksAreLinearizable(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	n := prepareNative(t, 3, 1, func(cfg *Config) { cfg.Env = []string{"MILLRACE_CLIENT_RETRY_FOR=" + waitTimeout.String()} }).begin(t)
	n.source(t, 0, 0, "write=through")
	mounts := []*Process{n.mountOn(t, 0), n.mountOn(t, 0)}
	var advances, checks []func()
	for _, path := range []string{"/scratch/f", "/f"} {
		must.OK(t, writeWhole(bounded(t), n.on(t, 0), path, []byte("text")))
		advance, check := contendForLocks(t, path, mounts...)
		advances, checks = append(advances, advance), append(checks, check)
	}
	all := func(calls []func()) {
		for _, call := range calls {
			call()
		}
	}
	for range 3 {
		all(advances)
		killed := n.leader(t)
		killed.Kill()
		all(advances)
		launch(t, killed)
	}
	n.run(t, "masters", "transfer", n.Followers(n.leader(t))[0].Name)
	all(advances)
	all(checks)
}

func TestLockModelFindsWrongAnswers(t *testing.T) {
	for name, wrong := range map[string]lockCall{
		"granted twice":   {owner: 1, first: 1, last: 2, mode: shared},
		"refused in vain": {owner: 1, first: 2, last: 2, mode: exclusive, refused: true},
		"not found":       {owner: 1, mode: shared, test: true},
		"found in part":   {owner: 1, mode: shared, test: true, refused: true, found: &lockCall{mode: exclusive}},
	} {
		if checkLockCalls([]porcupine.Operation{{Input: lockCall{last: 1, mode: exclusive}, Return: 1}, {Input: wrong, Call: 2, Return: 3}}) != porcupine.Illegal {
			t.Errorf("%s: the model accepts it", name)
		}
	}
}
