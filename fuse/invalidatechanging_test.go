package fuse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/kernel"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// waitingChanger is a writable fake whose Mkdir waits for release. It has no space for files.
type waitingChanger struct {
	*noticing
	Changer

	begun, release chan struct{}
}

func (c *waitingChanger) Mkdir(context.Context, string, client.MkdirOptions) (*client.Entry, error) {
	close(c.begun)
	<-c.release
	return nil, errs.NoSpace
}

func (*waitingChanger) OpenWriter(context.Context, string, client.WriteOptions) (*client.Writer, error) {
	return nil, errs.NoSpace
}

func (c *waitingChanger) symlink(p, to string) {
	c.Put(p, int64(len(to)), to)
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.Entries[p].Attr = &client.Attr{Mode: 0o777, Link: to}
}

// lockedKernel drops no name before release, as if all directories were locked.
type lockedKernel struct {
	kernel.Server

	release <-chan struct{}
}

func (k lockedKernel) EntryNotify(parent uint64, name string) gofuse.Status {
	<-k.release
	return k.Server.EntryNotify(parent, name)
}

func TestOpensSeeInvalidationsWhileNamesCannotBeDropped(t *testing.T) {
	c := &waitingChanger{noticing: &noticing{fakeClient: newFake(time.Hour)}, begun: make(chan struct{}), release: make(chan struct{})}
	for _, p := range []string{"/d/idle", "/d/open", "/d/gone", "/busy/f"} {
		c.Put(p, 5000, "1")
	}
	c.symlink("/d/link", "idle")
	for _, dir := range []string{"/", "/d", "/busy"} {
		c.Entries[dir].Writable = true
	}
	m := startMount(t, c, "", func(m *Mount) {
		m.backer = func(s *gofuse.Server) kernel.Server { return lockedKernel{s, c.release} }
	})
	c.wantCurrent(t, m, "/d/idle", "/d/gone")
	m.wantMissing(t, "/d/new")
	m.holdOpen(t, "/d/open")
	_, err := os.Stat(m.dir + "/d/link")
	must.OK(t, err)
	var mkdir sync.WaitGroup
	mkdir.Go(func() { _ = os.Mkdir(m.dir+"/busy/d", 0o755) })
	defer mkdir.Wait()
	defer close(c.release)
	<-c.begun

	c.fakeClient.Remove("/d/gone")
	c.Put("/d/idle", 3000, "2")
	c.Put("/d/new", 3000, "2")
	c.symlink("/d/link", "new")
	c.tell(client.Notice{Paths: []string{"/d/gone", "/d/idle", "/d/new", "/d/link"}})
	c.wantCurrent(t, m, "/d/idle", "/d/new")
	if to, err := os.Readlink(m.dir + "/d/link"); to != "new" {
		t.Errorf("the link leads to %q: %v", to, err)
	}
	if err := os.WriteFile(m.dir+"/d/gone", nil, 0o644); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("a removed file is not created anew: %v", err)
	}

	runtime.LockOSThread() // each open of this thread is sent back once
	defer runtime.UnlockOSThread()
	for version := 2; version < 5; version++ {
		c.Put("/d/open", 5000, fmt.Sprint(version))
		c.tell(client.Notice{Paths: []string{"/d/open"}})
		if got, err := io.ReadAll(m.holdOpen(t, "/d/open")); !bytes.Equal(got, c.BytesOf("/d/open")) {
			t.Errorf("an open beside a reader does not get version %d: %v", version, err)
		}
	}
}
