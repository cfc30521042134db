// Package fusetest has a stand-in for the cluster, for the tests of the mount.
package fusetest

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"millrace/block"
	"millrace/client"
	"millrace/fuse/internal/openfile"
	"millrace/internal/errs"
)

// Client is a namespace in memory whose files have made-up bytes.
type Client struct {
	Valid time.Duration // of answers

	Stats, Lists, Opens atomic.Int64
	Reads               atomic.Int64 // that no local file answered
	BytesAsked          atomic.Int64 // bytes that those asked for
	Passed              atomic.Int64 // of opens
	Asked               atomic.Int64 // for descriptors
	Filled              atomic.Int64 // of asked: with the file fetched first
	Descriptors         atomic.Int64 // that are open
	Counted             atomic.Int64 // bytes read by descriptors
	Capacity            atomic.Int64 // of the workers' caches
	Placed              atomic.Int64 // reads whose bytes are in filling
	Lent                atomic.Int64 // loans that are not released
	loans               sync.Pool    // of *loan

	filling openfile.Descriptor // of a local file that is not whole; nil if there is none

	Base, Tail int64  // what else local files have before and behind
	LocalFlags int    // of their opens
	Meanwhile  func() // called while a descriptor is asked for, if not nil

	making sync.Mutex // of local files

	Mu       sync.Mutex
	Entries  map[string]*client.Entry
	children map[string][]string // sorted names
	Gone     map[block.FileID]bool
	failing  error // of every call
	Stall    chan struct{}
	Local    string // directory of the local files; empty: there are none
	NoLocal  error  // why there is none now
	Closed   bool   // no descriptor is given
	Silent   bool   // nor an answer
}

// Born returns the time of all files.
func Born() time.Time { return time.Date(2020, 2, 29, 12, 0, 0, 0, time.UTC) }

// NewClient returns an empty namespace whose answers are valid for so long.
func NewClient(valid time.Duration) *Client {
	f := &Client{
		Valid: valid, Entries: map[string]*client.Entry{}, children: map[string][]string{},
		Gone: map[block.FileID]bool{},
	}
	f.Entries["/"] = &client.Entry{Path: "/", Dir: true}
	return f
}

// Put makes a version of a file, and the directories above it.
func (f *Client) Put(p string, size int64, tag string) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.link(p)
	t := &block.Ticket{MountID: 1, Path: p[1:], Tag: tag, Length: size, BlockSize: block.DefaultBlockSize}
	t.FileID = t.Derive()
	f.Entries[p] = &client.Entry{
		Path: p, Size: size, MTime: Born(), Tag: tag, FileID: t.FileID, BlockSize: t.BlockSize, MountID: 1, Ticket: t,
	}
}

func (f *Client) link(p string) {
	if f.Entries[p] != nil {
		return
	}
	dir, name := path.Dir(p), path.Base(p)
	if f.Entries[dir] == nil {
		f.link(dir)
		f.Entries[dir] = &client.Entry{Path: dir, Dir: true}
	}
	i, _ := slices.BinarySearch(f.children[dir], name)
	f.children[dir] = slices.Insert(f.children[dir], i, name)
}

// Remove takes a file's name away. Its bytes can still be read.
func (f *Client) Remove(p string) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	delete(f.Entries, p)
	dir := path.Dir(p)
	if i, ok := slices.BinarySearch(f.children[dir], path.Base(p)); ok {
		f.children[dir] = slices.Delete(f.children[dir], i, i+1)
	}
}

// Fail has Stat and List return err from now on.
func (f *Client) Fail(err error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.failing = err
}

// ValidFor has answers be valid for d from now on.
func (f *Client) ValidFor(d time.Duration) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Valid = d
}

// Lose makes the reads of a version errs.Stale.
func (f *Client) Lose(id block.FileID) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Gone[id] = true
}

// Stat implements fuse.Client.
func (f *Client) Stat(_ context.Context, p string, o client.StatOptions) (*client.Entry, error) {
	f.Stats.Add(1)
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if f.failing != nil {
		return nil, f.failing
	}
	e := f.Entries[p]
	if e == nil {
		var until time.Time
		if f.Valid > 0 {
			until = time.Now().Add(f.Valid)
		}
		return nil, errs.E(errs.NotFound, "stat", p, client.NotFound(until))
	}
	return f.Answer(e, o.WithTicket, o.WithCached), nil
}

// Answer returns an entry as a master would. Mu is held.
func (f *Client) Answer(e *client.Entry, ticket, cached bool) *client.Entry {
	c := *e
	if f.Valid > 0 {
		c.ValidUntil = time.Now().Add(f.Valid)
	}
	if !ticket {
		c.Ticket = nil
	}
	if cached {
		c.CachedBytes = c.Size / 2
	}
	return &c
}

// List implements fuse.Client.
func (f *Client) List(_ context.Context, p string, o client.ListOptions) iter.Seq2[*client.Entry, error] {
	f.Lists.Add(1)
	return func(yield func(*client.Entry, error) bool) {
		f.Mu.Lock()
		err, dir, names := f.failing, f.Entries[p], slices.Clone(f.children[p])
		f.Mu.Unlock()
		switch {
		case err != nil:
			yield(nil, err)
			return
		case dir == nil:
			yield(nil, errs.E(errs.NotFound, "list", p, nil))
			return
		}
		for _, name := range names {
			f.Mu.Lock()
			e := f.Entries[path.Join(p, name)]
			if e != nil {
				e = f.Answer(e, o.WithTickets, o.WithCached)
			}
			f.Mu.Unlock()
			if e != nil && !yield(e, nil) {
				return
			}
		}
	}
}

// Locate implements fuse.Client.
func (f *Client) Locate(ctx context.Context, p string) (*client.Entry, []client.BlockLocation, error) {
	e, err := f.Stat(ctx, p, client.StatOptions{})
	if err != nil {
		return nil, nil, err
	}
	return e, []client.BlockLocation{{Index: 0, Workers: []string{"w2", "w1"}}, {Index: 1, Workers: []string{"w1"}}}, nil
}

// OpenEntry is an openfile.Opener.
func (f *Client) OpenEntry(_ context.Context, e *client.Entry) (openfile.File, error) {
	if e.Ticket == nil {
		return nil, errs.E(errs.Internal, "open", e.Path, nil)
	}
	return &file{f: f, e: e}, nil
}

// PrepareDescriptors implements fuse.Client.
func (*Client) PrepareDescriptors([]*client.Entry) {}

// PrepareCached implements fuse.Client.
func (*Client) PrepareCached([]*client.Entry) {}

// CacheCapacity implements fuse.Client.
func (f *Client) CacheCapacity() int64 { return f.Capacity.Load() }

// CountOpen implements fuse.Client.
func (f *Client) CountOpen(passthrough bool) {
	f.Opens.Add(1)
	if passthrough {
		f.Passed.Add(1)
	}
}

// BytesOf returns all bytes of the current version of a file.
func (f *Client) BytesOf(p string) []byte {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	e := f.Entries[p]
	b := make([]byte, e.Size)
	fill(b, e.FileID, 0)
	return b
}

// PutSampleTree makes a few directories and one with many files.
func (f *Client) PutSampleTree(many int) {
	f.Put("/top.txt", 11, "v1")
	f.Put("/empty", 0, "v1")
	f.Put("/a/b/c/deep", 300_000, "v1")
	f.Put("/a/b/other", 1, "v1")
	f.Put("/odd names/with space, comma", 5, "v1")
	f.Put("/odd names/\xff\xfe not utf-8", 5, "v1")
	f.Put("/odd names/"+strings.Repeat("x", 255), 5, "v1")
	for i := range many {
		f.Put(fmt.Sprintf("/many/f%06d", i), int64(i%1000), "v1")
	}
}

// NewLocalClient is a client whose files are all in local files.
func NewLocalClient(t testing.TB) *Client {
	t.Helper()
	c := NewClient(time.Hour)
	c.Local = t.TempDir()
	return c
}

// NewFillingClient has a file of which no descriptor is given and whose bytes are
// left in a local file, that is opened with flags.
func NewFillingClient(t *testing.T, size int64, flags int) *Client {
	t.Helper()
	c := NewClient(time.Hour)
	c.Put("/x", size, "v1")
	c.LocalFlags = flags
	d, err := c.localFile(t.TempDir(), c.Entries["/x"])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.Close() })
	c.filling, c.NoLocal = d, errs.NotCached
	t.Cleanup(func() {
		if n := c.Lent.Load(); n != 0 {
			t.Errorf("%d loans have not ended", n)
		}
	})
	return c
}

// SetLocal says whether there are local files to be had now.
func (f *Client) SetLocal(yes bool) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if f.NoLocal = nil; !yes {
		f.NoLocal = errors.New("not complete")
	}
}

// ChangedAt gives a path of the fake a time.
func (f *Client) ChangedAt(p string, t time.Time) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	e := *f.Entries[p]
	e.MTime = t
	f.Entries[p] = &e
}
