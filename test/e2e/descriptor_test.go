package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

// dialSDK makes a client of the cluster in this process, which is another than
// the worker's.
func (c *cluster) dialSDK(shortCircuit bool) *client.Client {
	c.t.Helper()
	cfg := testmode.WithTimers("client", client.DefaultConfig())
	cfg.Masters, cfg.ShortCircuit = []string{c.masters}, shortCircuit
	sdk, err := client.Dial(c.t.Context(), cfg, slog.New(slog.NewTextHandler(c.t.Output(), nil)), nil)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		if err := sdk.Close(); err != nil {
			c.t.Error(err)
		}
	})
	return sdk
}

// compareBySDK is compareFile through a client.
func compareBySDK(ctx context.Context, c *client.Client, key string, size int64) error {
	f, err := c.Open(ctx, "/"+key)
	if err != nil {
		return err
	}
	defer f.Close()
	return compare(io.NewSectionReader(f, 0, f.Size()), key, size)
}

// The worker evicts, drops, is killed and restarted, and the object is
// replaced, all while another process holds descriptors of a cached file:
// their bytes stay those of the version that was opened.
func TestDescriptorsOutliveTheirCause(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.fill(t, "held", 2<<20+17)
	s.fill(t, "others", 7<<18, 8<<18, 9<<18, 6<<18)
	c := newCluster(t, s, "8MiB", "MILLRACE_WORKER_FETCH_SIZE=1MiB") // each takes several requests
	sdk, copying := c.dialSDK(true), c.dialSDK(false)
	const key = "held/0000.bin"

	f, err := sdk.Open(t.Context(), "/"+key)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	same := func(when string) {
		t.Helper()
		if err := compare(io.NewSectionReader(f, 0, f.Size()), key, s.objects[key]); err != nil {
			t.Fatalf("%s: %v", when, err)
		}
	}
	same("cold")
	var d *client.Descriptor
	eventually(t, "a descriptor of a file that is cached whole", func() error {
		d, err = f.Descriptor(t.Context())
		return err
	})
	defer d.Close()
	held := func(when string) {
		t.Helper()
		if err := compare(io.NewSectionReader(d.File, d.Base, d.Length), key, s.objects[key]); err != nil {
			t.Fatalf("%s, under a descriptor: %v", when, err)
		}
	}
	pressure := func(when string) {
		t.Helper()
		for range 3 {
			for other, size := range s.objects {
				if other == key {
					continue
				}
				if err := compareBySDK(t.Context(), copying, other, size); err != nil {
					t.Fatalf("%s: %v", when, err)
				}
			}
		}
		held(when)
	}
	held("at once")
	pressure("after evictions")
	eventually(t, "evictions, without which the test shows nothing", func() error {
		if c.status().Counters.EvictedBytes == 0 {
			return errors.New("none yet")
		}
		return nil
	})

	c.worker.Kill()
	held("without a worker")
	same("without a worker")
	c.worker.start()
	c.worker.ready()
	pressure("after the worker was killed and has evicted again")

	s.Put(t, key, content("another", s.objects[key]))
	pressure("after the object was replaced")
	c.run("free", "/")
	pressure("after the cache was freed")
	same("at last")

	if err := errors.Join(d.Close(), f.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := f.Descriptor(t.Context()); !errors.Is(err, errs.Invalid) {
		t.Errorf("a descriptor of a closed file: %v", err)
	}
	eventually(t, "SDK reads are counted", func() error {
		if n := c.status().Counters.BytesServed; n < 2*s.objects[key] {
			return fmt.Errorf("%d bytes were served", n)
		}
		return nil
	})
}

// A process that read many small files keeps their descriptors, as long
// as nobody needs their room: when others do, it gives them back.
func TestKeptDescriptorsGiveWay(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	const files = 1000
	s := newStore(t)
	s.fill(t, "small", slices.Repeat([]int64{8 << 10}, files)...)
	s.fill(t, "large", slices.Repeat([]int64{1 << 20}, 40)...)
	c := newCluster(t, s, "24MiB")
	sdk, copying := c.dialSDK(true), c.dialSDK(false)
	read := func(sdk *client.Client, prefix string) {
		t.Helper()
		for key, size := range s.objects {
			if !strings.HasPrefix(key, prefix) {
				continue
			}
			must.OK(t, compareBySDK(t.Context(), sdk, key, size))
		}
	}
	read(copying, "small/")
	for key := range s.objects {
		if !strings.HasPrefix(key, "small/") {
			continue
		}
		f, err := sdk.Open(t.Context(), "/"+key)
		if err != nil {
			t.Fatal(err)
		}
		eventually(t, "a descriptor", func() error {
			d, err := f.Descriptor(t.Context())
			if err == nil {
				err = d.Close()
			}
			return err
		})
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if n := c.openHere(); n < files/2 {
		t.Fatalf("%d descriptors are left of %d", n, files)
	}
	eventually(t, "the room of the small files is given to others", func() error {
		read(copying, "large/")
		if u := c.cachedBelow("/small"); u.CachedBytes > u.Bytes/2 {
			return fmt.Errorf("%d bytes of them are cached, %d are open here", u.CachedBytes, c.openHere())
		}
		return nil
	})
	eventually(t, "descriptors are given back", func() error {
		if n := c.openHere(); n > files/2 {
			return fmt.Errorf("%d are open", n)
		}
		return nil
	})
}

// openHere counts the files of the worker's cache that this process has open.
func (c *cluster) openHere() (n int) {
	c.t.Helper()
	all, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		c.t.Fatal(err)
	}
	for _, fd := range all {
		if to, err := os.Readlink("/proc/self/fd/" + fd.Name()); err == nil && strings.HasPrefix(to, c.worker.CacheDir()) {
			n++
		}
	}
	return n
}
