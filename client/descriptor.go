package client

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/blockio"
	"millrace/client/internal/predict"
	"millrace/client/internal/route"
	"millrace/client/internal/shortcircuit"
	"millrace/internal/errs"
)

// MostDescriptors is how many descriptors are kept by default where the process may
// have any number of files open.
const MostDescriptors = 16384

// otherFiles is how many open files are left to connections and the rest of the process.
const otherFiles = 512

// Descriptor is an open file of this host that holds all bytes of one version of a file.
// All readers of that version share it: they read at offsets, and do not seek, close or
// change it. The bytes come straight from the local disk, and stay readable until Close,
// whatever happens to the worker and its cache.
type Descriptor struct {
	File   *os.File
	Base   int64 // where in File the bytes begin
	Length int64 // of the version

	handle shortcircuit.Handle
	closed atomic.Bool
}

func newDescriptor(h shortcircuit.Handle) *Descriptor {
	d := &Descriptor{handle: h}
	d.File, d.Base, d.Length = h.Extent()
	return d
}

// ID returns the ID of the version.
func (d *Descriptor) ID() block.FileID { return d.handle.ID() }

// IsRecalled reports whether the worker wants the descriptor back. Check it after passing
// the descriptor to another process: OnRecall may have fired before that process had it.
func (d *Descriptor) IsRecalled() bool { return d.handle.IsRecalled() }

// IsFresh reports whether nobody used the descriptor before.
func (d *Descriptor) IsFresh() bool { return d.handle.IsFresh() }

// FD returns the number of the descriptor, good until Close.
func (d *Descriptor) FD() int { return int(d.File.Fd()) }

// Extent says which bytes of the local file are the version.
func (d *Descriptor) Extent() (base, length int64) { return d.Base, d.Length }

// Close gives the descriptor back. It is idempotent.
func (d *Descriptor) Close() error {
	if d.closed.Swap(true) {
		return nil
	}
	return d.handle.Release()
}

// Count adds n bytes that were read through File to the cluster's counters.
func (d *Descriptor) Count(n int64) { d.handle.Count(n) }

// ReadAt fills p from the version's bytes at off. If it fails, File.ReadAt can still get
// them from a worker.
func (d *Descriptor) ReadAt(p []byte, off int64) (int, error) {
	if off < 0 || off > d.Length-int64(len(p)) {
		return 0, errs.E(errs.Invalid, "read a cached file", "", fmt.Errorf("%d bytes at %d are not in its %d", len(p), off, d.Length))
	}
	if err := d.handle.ReadAt(p, off); err != nil {
		return 0, err
	}
	return len(p), nil
}

// descriptorLimit returns how many descriptors the client keeps; 0 turns short-circuit
// reads off.
func (c *Config) descriptorLimit() int {
	var limit unix.Rlimit
	switch {
	case !c.ShortCircuit:
		return 0
	case c.Descriptors > 0:
		return c.Descriptors
	case unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil:
		return 0
	}
	return ShareOfFiles(limit.Cur, 2)
}

// ShareOfFiles returns how many descriptors a client should keep in a process that may have
// limit files open: so many eighths of them, after 512 are set aside for other uses. The
// result is at most MostDescriptors, and may be 0.
func ShareOfFiles(limit, eighths uint64) int {
	left := min(max(limit, otherFiles)-otherFiles, 8*MostDescriptors)
	return int(min(left*eighths/8, MostDescriptors))
}

// Descriptor returns a descriptor of the version that f reads, if a worker of
// this host has all of it. Each call counts as one use of the file for the
// cache's replacement, and the caller closes what it got.
//
// errs.NotCached: not all of it is cached here yet; ask again later.
// errs.Unsupported: it will not be handed out, so that it is read through the
// worker. errs.Timeout: the worker did not answer within a second, or ctx
// ended. Answers are remembered for a moment. Other errors are the worker's.
func (f *File) Descriptor(ctx context.Context) (*Descriptor, error) {
	return f.descriptor(ctx, blockio.DescriptorOptions{})
}

// FillDescriptor is Descriptor for a caller that is about to read the whole file. A file of
// at most one page that is to be cached on this host is fetched first, if that takes less
// than the second. It fetches no more than the reads would.
func (f *File) FillDescriptor(ctx context.Context) (*Descriptor, error) {
	return f.descriptor(ctx, blockio.DescriptorOptions{Fill: true})
}

func (f *File) descriptor(ctx context.Context, o blockio.DescriptorOptions) (*Descriptor, error) {
	const op = "open the cached file of"
	switch {
	case f.closed.Load():
		return nil, errs.E(errs.Invalid, op, f.entry.Path, os.ErrClosed)
	case f.entry.Size == 0:
		return nil, errs.E(errs.Unsupported, op, f.entry.Path, errors.New("it is empty"))
	case f.c.written.get(f.entry) != nil:
		return nil, errs.E(errs.NotCached, op, f.entry.Path, errors.New("it is read from memory"))
	}
	began := time.Now()
	h, err := f.local.Get(ctx, o)
	f.usage.waited(time.Since(began))
	if err != nil {
		return nil, errs.Wrap(err, op, f.entry.Path)
	}
	f.usage.tookDescriptor(h.IsFresh())
	return newDescriptor(h), nil
}

// UseDescriptor makes the reads of f use d, which came from Descriptor. f takes d over and
// closes it. Reads look for a descriptor in the background anyway; this is for callers
// that would rather wait for it.
func (f *File) UseDescriptor(d *Descriptor) {
	if !d.closed.Swap(true) {
		f.local.Use(d.handle)
	}
}

// Descriptors is File.Descriptor for many files at once, with as few requests to the
// workers of this host as possible. The entries need their tickets. The result is in their
// order, with nil for each file that is not fully cached on this host, or not handed out.
// Nothing is fetched.
func (c *Client) Descriptors(ctx context.Context, entries []*Entry) []*Descriptor {
	out := make([]*Descriptor, len(entries))
	var missing []*Entry
	var places []int
	for i, e := range entries {
		if !e.mayHaveDescriptor() {
			continue
		}
		if h, ok := c.local.Lookup(e.FileID); ok {
			out[i] = newDescriptor(h)
		} else {
			missing, places = append(missing, e), append(places, i)
		}
	}
	if len(missing) > 0 {
		c.local.GetAll(ctx, asRemotes(c.readers(missing)), func(i int, h shortcircuit.Handle) { out[places[i]] = newDescriptor(h) })
	}
	for i, e := range entries {
		if out[i] != nil && out[i].IsFresh() {
			c.ahead.observe(e, predict.Access{Batched: len(entries) > 1})
		}
	}
	return out
}

// PrepareDescriptors gets, in the background, the descriptors of files that are likely to
// be opened soon, as far as workers of this host have them and the limit allows. Files of at
// most a page are fetched by their owners, on any host. It is a hint, and reports no errors.
func (c *Client) PrepareDescriptors(entries []*Entry) {
	c.prefetch(entries, block.PageSize, block.PageSize, blockio.PriorityLoad)
}

// PrepareIfRoom is PrepareDescriptors for files that may be opened some time: they are fetched
// only while the cache has free space.
func (c *Client) PrepareIfRoom(entries []*Entry) {
	c.prefetch(entries, block.PageSize, block.PageSize, blockio.PriorityRepair)
}

// PrepareCached is PrepareDescriptors for files that are less likely to be opened: nothing
// is fetched for them, and no other descriptor is closed for them.
func (c *Client) PrepareCached(entries []*Entry) {
	if entries = entries[:min(len(entries), c.local.Free())]; len(entries) > 0 {
		c.tasks.tryAhead(func(ctx context.Context) { c.local.PrepareCached(ctx, asRemotes(c.readers(entries))) })
	}
}

func (e *Entry) mayHaveDescriptor() bool { return e != nil && !e.Dir && e.Size != 0 && e.Ticket != nil }

// readers returns a reader for each entry that may have a descriptor.
func (c *Client) readers(entries []*Entry) []*route.Reader {
	readers, out := make([]route.Reader, len(entries)), make([]*route.Reader, 0, len(entries))
	for i, e := range entries {
		if e.mayHaveDescriptor() {
			readers[i].Init(c.router, e.version())
			out = append(out, &readers[i])
		}
	}
	return out
}

func asRemotes(files []*route.Reader) []shortcircuit.Remote {
	remotes := make([]shortcircuit.Remote, len(files))
	for i, f := range files {
		remotes[i] = f
	}
	return remotes
}

// Recall names cached files of this host whose descriptors are wanted back, so that the
// cache can use their space.
type Recall struct {
	// All wants back the descriptors of all files.
	All bool
	// Files are wanted back by name, if All is false.
	Files []block.FileID
}

// OnRecall calls f with everything that the workers of this host want back, until stop is
// called. It is for programs that pass descriptors on to other processes, where the SDK
// cannot close them: the workers are then polled even when the SDK has none left. f is
// called by one goroutine at a time and must return at once. It may be told of a file more
// than once, and of files that were never passed on.
func (c *Client) OnRecall(f func(Recall)) (stop func()) {
	return c.local.OnRecall(func(all bool, files []block.FileID) { f(Recall{All: all, Files: files}) })
}
