package e2e_test

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// portOf returns the port of HOST:PORT.
func portOf(t *testing.T, address string) string {
	t.Helper()
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		t.Fatal(err)
	}
	return port
}

// freeMemory removes the memory tiers that a cluster has, when the test ends, and
// returns how many there are.
func (u *up) freeMemory() (n int) {
	u.t.Helper()
	for _, w := range u.status().Workers {
		for _, d := range w.Tiers {
			if d.Medium != "memory" {
				continue
			}
			n++
			u.t.Cleanup(func() {
				u.kill()
				if err := os.RemoveAll(d.Dir); err != nil {
					u.t.Error(err)
				}
			})
		}
	}
	return n
}

// TestUpWithDefaults: a memory tier for each worker, and no warning about what
// nobody asked for. The second start is as the first.
func TestUpWithDefaults(t *testing.T) {
	t.Parallel()
	sharedMemory(t) // or skip
	var st unix.Statfs_t
	if err := unix.Statfs(t.TempDir(), &st); err != nil {
		t.Fatal(err)
	}
	if st.Bavail < st.Blocks/8 {
		t.Skip("NOT TESTED: the disk is almost full, which is to be warned of")
	}
	for name, c := range map[string]struct {
		args    []string
		workers int
	}{"one process": {nil, 1}, "several workers": {[]string{"--num-workers=2"}, 2}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			u := newUpOf(t, localDir(t), []string{"MILLRACE_WORKER_MEMORY="}, false, c.args...)
			for range 2 {
				u.start()
				if n := u.freeMemory(); n != c.workers {
					t.Errorf("%d memory tiers for %d workers", n, c.workers)
				}
				u.stop()
				if strings.Contains(u.Log(), "level=WARN") {
					t.Errorf("it warns:\n%s", u.Log())
				}
				u.Args = append(u.Args, "--master-port="+portOf(t, u.masters)) // where its worker looks for it
			}
		})
	}
}

// TestNothingBelow: a prefix below which nothing lies is mostly a mistyped one.
func TestNothingBelow(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.fill(t, "images", 1)
	for prefix, warns := range map[string]bool{"images": false, "imgaes": true} {
		u := newUpOf(t, s.URI(prefix), s.env(), false)
		u.Args = []string{u.cacheOption("64MiB")}
		u.start()
		u.stop()
		if strings.Contains(u.Log(), "the under-store is empty") != warns {
			t.Errorf("of %s it says:\n%s", u.URI, u.Log())
		}
	}
	_, err := (&cli{t: t, env: s.env()}).try("up", "s3://My_Bucket", "--data-dir", filepath.Join(t.TempDir(), "d"), "--random-ports")
	says(t, err, "My_Bucket", "3 to 63 lower-case letters")
}

// TestMemoryTierMoves: it goes with the data directory, and is freed when there is
// to be none.
func TestMemoryTierMoves(t *testing.T) {
	t.Parallel()
	sharedMemory(t) // or skip
	s := newStore(t)
	s.fill(t, "f", 100<<10, 1, 300<<10)
	u := newUp(t, s, true, "--memory", "32MiB", "--cache", t.TempDir()+":64MiB")
	u.start()
	before := u.memoryDir(32 << 20)
	u.readAll(s)
	gets := s.proxy.Snapshot().Get
	u.stop()
	moved := u.Data + "-moved"
	if err := os.Rename(u.Data, moved); err != nil {
		t.Fatal(err)
	}
	u.Data = moved
	u.start()
	after := u.memoryDir(32 << 20)
	u.readAll(s)
	if got := s.proxy.Snapshot().Get; got != gets {
		t.Errorf("%d GETs after the move, want none", got-gets)
	}
	u.stop()
	u.Args[1] = "0" // of --memory
	u.start()
	u.stop()
	for _, dir := range []string{before, after} {
		if _, err := os.Lstat(dir); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: %v, want none", dir, err)
		}
	}
}
