package inflight

import (
	"context"
	"math"
	"slices"
	"testing"
	"testing/synctest"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/fuse/internal/kernel"
)

const (
	dir, file = 1, 2
	locked    = 7             // a handle
	dead      = math.MaxInt32 // no thread has this ID
)

// waiting is a file system whose creates and writes wait for the cluster.
type waiting struct {
	gofuse.RawFileSystem

	back chan struct{}
	made chan string
}

func (w waiting) Create(_ <-chan struct{}, _ *gofuse.CreateIn, _ string, out *gofuse.CreateOut) gofuse.Status {
	<-w.back
	out.NodeId = file
	return w.note("create")
}

func (w waiting) Write(<-chan struct{}, *gofuse.WriteIn, []byte) (uint32, gofuse.Status) {
	<-w.back
	return 0, w.note("write")
}

func (w waiting) Unlink(_ <-chan struct{}, _ *gofuse.InHeader, name string) gofuse.Status {
	return w.note(name)
}
func (w waiting) Flush(<-chan struct{}, *gofuse.FlushIn) gofuse.Status { return w.note("flush") }
func (w waiting) Release(<-chan struct{}, *gofuse.ReleaseIn)           { w.note("release") }
func (w waiting) Forget(_, _ uint64)                                   { w.note("forget") }

func (w waiting) note(op string) gofuse.Status {
	w.made <- op
	return gofuse.OK
}

// wantOrder has requests made in an outage. killed makes one of a dying process, and returns when it is answered.
func wantOrder(t *testing.T, requests func(fs gofuse.RawFileSystem, interrupt <-chan struct{}, killed func(func())), want ...string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := waiting{back: make(chan struct{}), made: make(chan string, 16)}
		fs, calls := Wrap(w, new(kernel.Gate), true, func(handle uint64) bool { return handle == locked })
		interrupt, answered := make(chan struct{}), make(chan uint64)
		close(interrupt)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go calls.Run(ctx, func(unique uint64) error { answered <- unique; return nil })
		requests(fs, interrupt, func(request func()) { go request(); <-answered })
		synctest.Wait()
		close(w.back)
		synctest.Wait()
		var got []string
		for len(w.made) > 0 {
			got = append(got, <-w.made)
		}
		if !slices.Equal(got, want) || len(calls.running)+len(calls.orphans) > 0 {
			t.Errorf("made %v, want %v; %d orphans are left", got, want, len(calls.orphans))
		}
	})
}

func by(thread uint32, node uint64) gofuse.InHeader {
	return gofuse.InHeader{NodeId: node, Pid: thread}
}

func TestAnOrphanIsTakenBackAndKeepsItsTurn(t *testing.T) {
	t.Parallel()
	wantOrder(t, func(fs gofuse.RawFileSystem, interrupt <-chan struct{}, killed func(func())) {
		killed(func() { fs.Create(interrupt, &gofuse.CreateIn{InHeader: by(dead, dir)}, "f", &gofuse.CreateOut{}) })
		killed(func() { fs.Unlink(interrupt, new(by(dead, dir)), "dropped") })
		go fs.Unlink(nil, new(by(1, dir)), "later")
		fs.Unlink(nil, new(by(1, 3)), "elsewhere")
	}, "elsewhere", "create", "release", "forget", "later")
}

func TestAFileIsClosedAfterItsOrphans(t *testing.T) {
	t.Parallel()
	wantOrder(t, func(fs gofuse.RawFileSystem, interrupt <-chan struct{}, killed func(func())) {
		killed(func() { fs.Write(interrupt, &gofuse.WriteIn{InHeader: by(dead, file)}, nil) })
		killed(func() { fs.Flush(interrupt, &gofuse.FlushIn{InHeader: by(dead, file)}) })
		fs.Release(nil, &gofuse.ReleaseIn{InHeader: by(0, file)})
		fs.Forget(file, 1)
	}, "write", "flush", "release", "forget")
}

func TestALockOutlastsTheOrphansOfOtherFiles(t *testing.T) {
	t.Parallel()
	wantOrder(t, func(fs gofuse.RawFileSystem, interrupt <-chan struct{}, killed func(func())) {
		killed(func() { fs.Write(interrupt, &gofuse.WriteIn{InHeader: by(dead, file)}, nil) })
		fs.Flush(nil, &gofuse.FlushIn{InHeader: by(1, 3)})
		fs.Release(nil, &gofuse.ReleaseIn{InHeader: by(0, 3), Fh: locked})
	}, "flush", "write", "release")
}
