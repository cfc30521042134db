package fuse

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
)

// lockRig calls a writable mount as the kernel does. Each of its open files has a node of
// its own, and all are of one file.
type lockRig struct {
	*writable

	t *testing.T
}

func newLockRig(t *testing.T) lockRig {
	t.Helper()
	f := &fsys{table: newTable(&client.Entry{Path: "/", Dir: true}), req: newRequests(t.Context())}
	return lockRig{&writable{fsys: f}, t}
}

func (r lockRig) open(flushes bool) uint64 {
	return r.files.add(&openFile{node: &node{firstPath: "/f"}, flushes: flushes})
}

func (r lockRig) close(fh uint64) {
	o, _ := r.files.remove(fh)
	r.locks.leave(o)
}

func lockRequest(fh uint64, kind uint32) *gofuse.LkIn {
	return &gofuse.LkIn{Fh: fh, Lk: gofuse.FileLock{Typ: kind}}
}

func (r lockRig) try(fh uint64, kind uint32, want gofuse.Status) {
	r.t.Helper()
	if got := r.SetLk(nil, lockRequest(fh, kind)); got != want {
		r.t.Fatalf("lock type %d of file %d: %v, want %v", kind, fh, got, want)
	}
}

// waits starts a request, and requires that it is not answered yet.
func (r lockRig) waits(call func(<-chan struct{}, *gofuse.LkIn) gofuse.Status, fh uint64, kind uint32) <-chan gofuse.Status {
	r.t.Helper()
	answer := make(chan gofuse.Status, 1)
	go func() { answer <- call(nil, lockRequest(fh, kind)) }()
	if synctest.Wait(); len(answer) > 0 {
		r.t.Fatalf("lock type %d of file %d did not wait: %v", kind, fh, <-answer)
	}
	return answer
}

func (r lockRig) granted(answer <-chan gofuse.Status) {
	r.t.Helper()
	if got := <-answer; got != gofuse.OK {
		r.t.Fatalf("the waiter got %v", got)
	}
}

func TestLocksAreSharedAndConverted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newLockRig(t)
		a, b, c := r.open(true), r.open(true), r.open(true)
		r.try(a, syscall.F_RDLCK, gofuse.OK)
		r.try(b, syscall.F_RDLCK, gofuse.OK)
		r.try(c, syscall.F_WRLCK, gofuse.EAGAIN)

		upgrade := r.waits(r.SetLkw, a, syscall.F_WRLCK)
		r.try(b, syscall.F_WRLCK, gofuse.OK) // a has given up its share, or the two would deadlock
		r.try(b, syscall.F_WRLCK, gofuse.OK)
		r.try(b, syscall.F_UNLCK, gofuse.OK)
		r.granted(upgrade)

		first, second := r.waits(r.SetLkw, b, syscall.F_RDLCK), r.waits(r.SetLkw, c, syscall.F_RDLCK)
		r.try(a, syscall.F_RDLCK, gofuse.OK)
		r.granted(first)
		r.granted(second)

		for _, fh := range []uint64{a, b, c} {
			r.close(fh)
		}
		if len(r.locks.byKey) > 0 {
			t.Errorf("closed files left the locks %v", r.locks.byKey)
		}
	})
}

func TestNonblockingLockWaitsOnlyForPossibleRelease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newLockRig(t)
		writer, reader, last := r.open(true), r.open(false), r.open(true)
		r.try(writer, syscall.F_WRLCK, gofuse.OK)
		began := time.Now()
		if r.try(reader, syscall.F_RDLCK, gofuse.EAGAIN); time.Since(began) > 0 {
			t.Error("it waited for a holder that has not closed")
		}

		r.Flush(nil, &gofuse.FlushIn{Fh: writer})
		r.try(reader, syscall.F_RDLCK, gofuse.EAGAIN) // that was a copy of the descriptor
		answer := r.waits(r.SetLk, reader, syscall.F_RDLCK)
		r.close(writer)
		r.granted(answer)

		answer = r.waits(r.SetLk, last, syscall.F_WRLCK)
		r.close(reader)
		r.granted(answer)
	})
}
