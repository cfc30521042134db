package locktable

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/filelock"
	"millrace/internal/must"
)

// rig is a table with one shared file. It is also its descriptors, and masters that fail when told to.
type rig struct {
	*File

	t *testing.T

	mu         sync.Mutex
	session    uint64
	rows       map[uint64]filelock.Set
	others     filelock.Set  // the locks of another mount
	down       error         // of calls, which take effect all the same
	slow       time.Duration // what each Set takes
	refreshing error
	events     []string
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := &rig{t: t, session: 1, rows: map[uint64]filelock.Set{}}
	r.File = New(t.Context(), masters{r}, slog.New(slog.DiscardHandler)).Join(Key{Path: "/f"}, true)
	return r
}

func (r *rig) with(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}

func (r *rig) expire() { r.with(func() { r.session++; clear(r.rows) }) }

type masters struct{ *rig }

func (masters) WasRemoved(context.Context, string) (bool, error) { return false, nil }

func (m masters) Session() (session uint64) {
	m.with(func() { session = m.session })
	return session
}

func (m masters) conflict(l client.Lock) *filelock.Range {
	for _, r := range l.Ranges {
		if at := m.others.Conflict(r); at != nil {
			return at
		}
	}
	return nil
}

func (m masters) Set(_ context.Context, l client.Lock, fence uint64) (in uint64, at *filelock.Range, err error) {
	time.Sleep(m.slow)
	m.with(func() {
		if in, at, err = m.session, m.conflict(l), m.down; fence != 0 && fence != in {
			err = errs.Unknown
		} else if m.events = append(m.events, fmt.Sprint("set ", len(l.Ranges))); len(l.Ranges) == 0 {
			delete(m.rows, l.Holder)
		} else if at == nil {
			m.rows[l.Holder] = l.Ranges
		}
	})
	return in, at, err
}

func (m masters) Test(ctx context.Context, l client.Lock, wait bool) (at *filelock.Range, err error) {
	if m.with(func() { at, err = m.conflict(l), m.down }); at == nil || !wait {
		return at, err
	}
	select {
	case <-time.After(time.Second):
		return at, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (r *rig) Refresh() (err error) {
	r.with(func() { r.events, err = append(r.events, "refresh"), r.refreshing })
	return err
}

func (r *rig) Commit(bool) error {
	r.with(func() { r.events = append(r.events, "commit") })
	return nil
}

const shared, exclusive = false, true

// flock returns the request of an open file, whose closes are told unless its number is negative.
func (r *rig) flock(file int, exclusive bool) *Request {
	q := r.fcntl(file, 0, filelock.EOF, exclusive)
	q.Flock = true
	return q
}

// fcntl returns the request of a process that has one open file, of the same number.
func (r *rig) fcntl(owner int, start, end uint64, exclusive bool) *Request {
	id := uint64(max(owner, -owner))
	return &Request{ID: id, Start: start, End: end, Exclusive: exclusive, Descriptor: r, Handle: id, Flushes: owner > 0}
}

func (r *rig) tryLock(q *Request) error { return r.TryLock(r.t.Context(), q) }

func (r *rig) is(err, want error) {
	r.t.Helper()
	if !errors.Is(err, want) {
		r.t.Fatalf("got %v, want %v", err, want)
	}
}

// did requires what has happened since it was called last.
func (r *rig) did(want string) {
	r.t.Helper()
	var got string
	if r.with(func() { got, r.events = strings.Join(r.events, ", "), nil }); got != want {
		r.t.Fatalf("it did %q, want %q", got, want)
	}
}

func (r *rig) mastersHave(want ...filelock.Range) {
	r.t.Helper()
	var got filelock.Set
	r.with(func() {
		for _, ranges := range r.rows {
			got = append(got, ranges...)
		}
	})
	if !slices.Equal(got, want) {
		r.t.Fatalf("the masters have %v, want %v", got, want)
	}
}

// waits starts a call, and requires that it does not return yet.
func (r *rig) waits(call func() error) <-chan error {
	r.t.Helper()
	answer := make(chan error, 1)
	go func() { answer <- call() }()
	if synctest.Wait(); len(answer) > 0 {
		r.t.Fatalf("it did not wait: %v", <-answer)
	}
	return answer
}

func (r *rig) lockWaits(q *Request) <-chan error {
	r.t.Helper()
	return r.waits(func() error { return r.Lock(r.t.Context(), q) })
}

func TestFlocksAreSharedAndConverted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.is(errors.Join(r.tryLock(r.flock(1, shared)), r.tryLock(r.flock(2, shared)), r.tryLock(r.fcntl(3, 0, 9, exclusive))), nil)
		r.is(r.tryLock(r.flock(3, exclusive)), syscall.EAGAIN)

		upgrade := r.lockWaits(r.flock(1, exclusive))
		r.is(r.tryLock(r.flock(2, exclusive)), nil) // 1 has given up its share, or the two would deadlock
		r.is(r.Unlock(r.flock(2, shared)), nil)
		r.is(<-upgrade, nil)

		first, second := r.lockWaits(r.flock(2, shared)), r.lockWaits(r.flock(3, shared))
		r.is(errors.Join(r.tryLock(r.flock(1, shared)), <-first, <-second), nil)
		r.is(errors.Join(r.Release(1, r), r.Release(2, r), r.Release(3, r)), nil)
		r.mastersHave()
		if r.Leave(); !r.File.t.Empty() || r.File.t.Held() > 0 || len(r.File.t.files) > 0 {
			t.Error("closed files have left something in the table")
		}
	})
}

func TestTryLockWaitsOnlyForPossibleRelease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		refusedAfter := func(q *Request, want time.Duration) {
			t.Helper()
			began := time.Now()
			if r.is(r.tryLock(q), syscall.EAGAIN); time.Since(began) != want {
				t.Errorf("it was refused after %v, want %v", time.Since(began), want)
			}
		}
		r.is(r.tryLock(r.flock(1, exclusive)), nil)
		refusedAfter(r.flock(-2, shared), 0)
		r.is(r.Flush(1, 1, r), nil)
		refusedAfter(r.flock(-2, shared), localGrace) // that was a copy of the descriptor
		answer := r.waits(func() error { return r.tryLock(r.flock(-2, shared)) })
		r.is(errors.Join(r.Release(1, r), <-answer), nil)
		answer = r.waits(func() error { return r.tryLock(r.flock(3, exclusive)) })
		r.is(errors.Join(r.Release(2, r), <-answer, r.Release(3, r)), nil)

		r.others = filelock.Set{{End: filelock.EOF}}
		refusedAfter(r.flock(1, exclusive), remoteGrace)
		refusedAfter(r.fcntl(1, 0, 0, exclusive), 0)
	})
}

func TestGrantsRefreshAndUnlocksCommit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.is(r.tryLock(r.fcntl(1, 0, 9, exclusive)), nil)
		r.did("set 1, refresh")
		r.is(errors.Join(r.tryLock(r.fcntl(1, 2, 3, exclusive)), r.Unlock(r.fcntl(1, 10, 19, shared)), r.Flush(2, 1, r)), nil)
		r.did("")
		r.is(r.tryLock(r.fcntl(1, 0, 4, shared)), nil)
		r.did("commit, set 2")

		r.refreshing = syscall.ESTALE
		r.is(r.tryLock(r.fcntl(1, 7, 19, shared)), syscall.ESTALE)
		r.did("commit, set 3, refresh, set 3")
		r.mastersHave(filelock.Range{End: 4}, filelock.Range{Start: 5, End: 6, Exclusive: true}, filelock.Range{Start: 7, End: 9})
		r.is(r.Flush(1, 7, r), nil) // by any descriptor
		r.did("commit, set 0")

		r.File = r.File.t.Join(Key{Path: "/read-only"}, false)
		r.is(errors.Join(r.tryLock(r.flock(1, exclusive)), r.Release(1, r)), nil)
		r.did("")
	})
}

func TestWaitingForAnotherMount(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.others = filelock.Set{{Start: 5, End: 9, Exclusive: true}}
		if got, err := r.Test(t.Context(), r.fcntl(1, 0, 5, shared)); err != nil || *got != (Conflict{Range: r.others[0]}) {
			t.Fatalf("%v is in the way, %v", got, err)
		}
		ctx, interrupt := context.WithCancel(r.t.Context())
		interrupted, patient := r.waits(func() error { return r.Lock(ctx, r.fcntl(1, 0, 5, shared)) }), r.lockWaits(r.fcntl(2, 9, 9, shared))
		time.Sleep(time.Minute)
		r.did("set 1, set 1") // waiting writes nothing
		interrupt()
		r.is(<-interrupted, syscall.EINTR)
		r.with(func() { r.others = nil })
		r.is(<-patient, nil)
		r.mastersHave(filelock.Range{Start: 9, End: 9})
	})
}

func TestDeadlocksAreFound(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		byteOf := func(owner int, at uint64) *Request { return r.fcntl(owner, at, at, exclusive) }
		r.is(errors.Join(r.tryLock(byteOf(1, 1)), r.tryLock(byteOf(2, 2)), r.tryLock(byteOf(3, 3))), nil)
		first, second := r.lockWaits(byteOf(1, 2)), r.lockWaits(byteOf(2, 3))
		r.is(r.Lock(t.Context(), byteOf(3, 1)), syscall.EDEADLK)
		r.is(errors.Join(r.Flush(3, 3, r), <-second, r.Flush(2, 2, r), <-first), nil)
	})
}

func TestUnknownOutcomesAreTakenBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		go r.File.t.Run(r.t.Context(), func(tend func()) { tend() })
		r.is(r.tryLock(r.fcntl(1, 0, 0, exclusive)), nil)
		r.with(func() { r.down = errs.Unavailable })
		r.is(r.tryLock(r.fcntl(1, 1, 1, exclusive)), errs.Unavailable)
		r.is(r.tryLock(r.fcntl(2, 2, 2, exclusive)), errs.Unavailable)
		r.with(func() { r.down = nil })
		time.Sleep(tendEvery + 1)
		r.mastersHave(filelock.Range{Exclusive: true})

		r.with(func() { r.down = errs.Unavailable })
		r.is(r.Release(1, r), nil)
		r.with(func() { r.down, r.events = nil, nil })
		time.Sleep(5 * tendEvery)
		r.did("set 0")

		r.is(r.tryLock(r.flock(1, shared)), nil)
		r.File.t.Close(t.Context())
		r.mastersHave()
	})
}

func TestQueuedCallsShareOneTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.is(r.tryLock(r.fcntl(1, 0, 0, exclusive)), nil)
		r.down, r.slow = errs.Unavailable, time.Minute
		began := time.Now()
		ctx, kill := context.WithCancel(t.Context())
		downgrade, second := r.lockWaits(r.fcntl(1, 0, 0, shared)), r.lockWaits(r.flock(2, shared))
		killed := r.waits(func() error { return r.TryLock(ctx, r.flock(3, shared)) })
		kill()
		r.is(<-killed, syscall.EINTR)
		r.is(<-downgrade, errs.Unavailable)
		if r.is(<-second, errs.Unavailable); time.Since(began) != time.Minute {
			t.Errorf("the second call has failed after %v", time.Since(began))
		}
		r.down, r.slow = nil, 0
		r.is(r.tryLock(r.fcntl(2, 0, 0, shared)), nil) // the masters may have taken the downgrade
	})
}

func TestRangesAreBounded(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.is(r.tryLock(r.fcntl(1, 0, 0, shared)), nil)
	h := r.holders[Owner{ID: 1}]
	for i := uint64(1); i < filelock.MaxRanges-1; i++ { // by calls it would take seconds
		h.ranges = append(h.ranges, filelock.Range{Start: 2 * i, End: 2 * i})
	}
	r.is(r.tryLock(r.fcntl(1, 1<<19, filelock.EOF, shared)), nil)
	r.is(r.Unlock(r.fcntl(1, 1<<20, 1<<20, shared)), syscall.ENOLCK)
	r.is(r.tryLock(r.fcntl(1, 1, 1, exclusive)), syscall.ENOLCK)
}

// startSession starts a session of processes, and returns its leader and a child in another session.
// They have a file of that name open.
func startSession(t *testing.T, name string) (leader, child uint32) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", `exec 9>"$0"; setsid sh -c 'echo $$; read x'; :`, filepath.Join(t.TempDir(), name))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	in, err := cmd.StdinPipe()
	must.OK(t, err)
	out, err := cmd.StdoutPipe()
	must.OK(t, errors.Join(err, cmd.Start()))
	t.Cleanup(func() { _, _ = in.Close(), cmd.Wait() })
	_, err = fmt.Fscan(out, &child)
	must.OK(t, err)
	return uint32(cmd.Process.Pid), child
}

func TestLostLocksFenceTheirProgram(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	leader, child := startSession(t, "other")
	daemon, _ := startSession(t, "job.pid")
	self, table := uint32(os.Getpid()), r.File.t
	fence := func(pid uint32, wantSession uint64, wantLost bool) {
		t.Helper()
		if session, lost := table.Fence(pid); session != wantSession || lost != wantLost {
			t.Errorf("process %d: session %d, lost %v; want %d, %v", pid, session, lost, wantSession, wantLost)
		}
	}
	fence(leader, 0, false)
	held := r.flock(1, exclusive)
	held.PID, held.Path = leader, "/run/job.pid"
	r.is(errors.Join(r.tryLock(held), r.confirm(t.Context())), nil)
	fence(self, 1, false)

	r.expire()
	for _, pid := range []uint32{leader, child, daemon, 0} {
		fence(pid, 1, true)
	}
	fence(self, 0, false)
	r.is(r.confirm(t.Context()), ErrLost)
	r.is(r.tryLock(held), ErrLost)
	r.is(r.tryLock(r.flock(2, shared)), syscall.EAGAIN)
	if !r.Lost(1) || r.Lost(2) {
		t.Errorf("the holder has lost: %v, another file: %v", r.Lost(1), r.Lost(2))
	}
	r.mastersHave()

	r.is(r.Unlock(held), ErrLost)
	fence(leader, 0, false)
	r.is(r.tryLock(r.flock(1, shared)), nil) // by a process that the mount cannot see
	r.expire()
	fence(self, 2, true)
	if table.Losses() != 1 {
		t.Errorf("%d losses were counted", table.Losses())
	}
}
