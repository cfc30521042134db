package upgrade

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"millrace/bench/rig"
	"millrace/client"
	"millrace/internal/must"
	"millrace/test/harness"
)

// reader reads whole files over and over, in one of the ways there are, and
// compares every byte.
type reader struct {
	name string
	read func(ctx context.Context, name string) ([]byte, error)

	mu    sync.Mutex // held while it reads, or to keep it from reading
	reads atomic.Int64
}

// readers are all of them. None may ever fail.
type readers struct {
	t    *testing.T
	all  []*reader
	quit context.CancelFunc
	wg   sync.WaitGroup

	mu  sync.Mutex
	err error
}

func newReaders(t *testing.T) *readers {
	t.Helper()
	r := &readers{t: t, quit: func() {}}
	t.Cleanup(r.end)
	return r
}

// start has all readers read the files, whose content follows from their names.
func (r *readers) start(files map[string]int64) {
	ctx, quit := context.WithCancel(r.t.Context())
	r.quit = quit
	for _, one := range r.all {
		r.wg.Go(func() {
			for ctx.Err() == nil {
				for name, size := range files {
					if err := one.check(ctx, name, size); err != nil && ctx.Err() == nil {
						r.mu.Lock()
						r.err = errors.Join(r.err, fmt.Errorf("%s: %s: %w", one.name, name, err))
						r.mu.Unlock()
						return
					}
				}
			}
		})
	}
}

func (r *reader) check(ctx context.Context, name string, size int64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	got, err := r.read(ctx, name)
	if err != nil {
		return err
	}
	if !bytes.Equal(got, content(name, size)) {
		return fmt.Errorf("%d bytes, not those of its source", len(got))
	}
	r.reads.Add(1)
	return nil
}

// more waits until every reader has read some more files.
func (r *readers) more() {
	r.t.Helper()
	const files = 3
	for _, one := range r.all {
		want := one.reads.Load() + files
		must.OK(r.t, harness.Until(bounded(r.t), func() error {
			must.OK(r.t, r.failure())
			if n := one.reads.Load(); n < want {
				return fmt.Errorf("%s has read %d files, want %d", one.name, n, want)
			}
			return nil
		}))
	}
}

func (r *readers) failure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

func (r *readers) end() {
	r.quit()
	r.wg.Wait()
}

func content(name string, size int64) []byte {
	b := make([]byte, size)
	rig.NewContent(path.Base(name), size).ReadAt(b, 0)
	return b
}

// bySDK reads by a client of this build, in this process.
func bySDK(t *testing.T, c *harness.Cluster) *reader {
	t.Helper()
	cl, err := c.Client(t.Context(), func(cfg *client.Config) { cfg.ShortCircuit = false })
	must.OK(t, err)
	t.Cleanup(func() { _ = cl.Close() })
	return &reader{name: "SDK of this build", read: func(ctx context.Context, name string) ([]byte, error) {
		f, err := cl.Open(ctx, name)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		return io.ReadAll(io.NewSectionReader(f, 0, f.Size()+1))
	}}
}

// byCat reads by `millrace cat`, a new client each time.
func byCat(c *harness.Cluster, name, binary string) *reader {
	return &reader{name: "cat of " + name, read: func(ctx context.Context, name string) ([]byte, error) {
		out, err := c.RunBy(ctx, binary, "cat", name)
		return []byte(out), err
	}}
}

// byMount reads through a FUSE mount.
func byMount(mount *harness.Process) *reader {
	return &reader{name: mount.Name, read: func(_ context.Context, name string) ([]byte, error) {
		return os.ReadFile(filepath.Join(mount.MountPoint, name))
	}}
}
