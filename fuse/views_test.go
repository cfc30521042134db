package fuse

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"millrace/fuse/internal/openfile"
	"millrace/internal/testmode"
)

// views are the ways to a file of a mount: by its name, through an overlay over
// the mount, and as a file that is bind-mounted by itself.
type views struct {
	path, overlay, bind string
}

// all returns the ways by their names.
func (v views) all() map[string]string {
	return map[string]string{"path": v.path, "overlay": v.overlay, "bind": v.bind}
}

// viewsOf mounts the ways to a file that exists.
func viewsOf(t *testing.T, m *mounted, name string) views {
	t.Helper()
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	for _, name := range []string{"upper", "work", "merged"} {
		if err := os.Mkdir(at(name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(at("file"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	options := fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s", m.dir, at("upper"), at("work"))
	switch err := unix.Mount("overlay", at("merged"), "overlay", 0, options); {
	case errors.Is(err, unix.ENODEV):
		t.Skip("SKIPPED, NOT TESTED: this kernel has no overlayfs")
	case err != nil:
		t.Fatal("mount an overlay: ", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(at("merged"), unix.MNT_DETACH) })
	if err := unix.Mount(m.dir+name, at("file"), "", unix.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(at("file"), unix.MNT_DETACH) })
	return views{path: m.dir + name, overlay: at("merged") + name, bind: at("file")}
}

// viewMode is a way in which a mount serves opens.
type viewMode struct {
	name   string
	change func(*Config)
	local  bool // all versions are wholly on this host
}

func viewModes() []viewMode {
	return []viewMode{{"passthrough", func(*Config) {}, true}, {"local", copyPath, true}, {"client", copyPath, false}}
}

// mount mounts files that it makes with put, whose answers are valid for so long.
func (mode viewMode) mount(t *testing.T, valid time.Duration, put func(*fakeClient)) (*fakeClient, *mounted) {
	t.Helper()
	c := newFake(valid)
	if mode.local {
		c.Local = t.TempDir()
	}
	put(c)
	return c, start(t, c, "", mode.change)
}

// replace puts another version, of which no byte of the one before is left
// anywhere, and waits until the mount knows.
func (m *mounted) replace(t *testing.T, c *fakeClient, name string, size int64, tag string) {
	t.Helper()
	c.Mu.Lock()
	if e := c.Entries[name]; e != nil {
		c.Gone[e.FileID] = true
	}
	c.Mu.Unlock()
	c.Put(name, size, tag)
	m.await(t, "the new version", func() bool {
		info, err := os.Stat(m.dir + name)
		return err == nil && info.Size() == size
	})
}

// TestViewsFollow has an object replaced by longer and shorter ones, deleted and
// made anew: whoever opens it in whatever way sees all of what there is.
func TestViewsFollow(t *testing.T) {
	for _, mode := range viewModes() {
		t.Run(mode.name, func(t *testing.T) {
			c, m := mode.mount(t, 20*time.Millisecond, func(c *fakeClient) { c.Put("/d/x", 1, "v0") })
			v := viewsOf(t, m, "/d/x")
			for i, size := range []int64{100, 5000, 70, 3<<20 + 5, 200_000, 0, 9, 10} {
				if i%3 == 2 {
					c.Remove("/d/x")
					for way, name := range v.all() {
						m.await(t, "the removal by "+way, func() bool {
							_, err := os.ReadFile(name)
							if err != nil && !errors.Is(err, fs.ErrNotExist) {
								t.Fatalf("deleted, by %s: %v", way, err)
							}
							return err != nil
						})
						m.await(t, "the removal by "+way+" for stat", func() bool { // when the last close has come
							_, err := os.Stat(name)
							return errors.Is(err, fs.ErrNotExist)
						})
					}
				}
				m.replace(t, c, "/d/x", size, fmt.Sprint("v", i+1))
				want := c.BytesOf("/d/x")
				for way, name := range v.all() {
					f, err := os.Open(name)
					if err != nil {
						t.Fatalf("%d bytes by %s: %v", size, way, err)
					}
					info, err := f.Stat()
					if err != nil || info.Size() != size {
						t.Errorf("%d bytes by %s: the size is %d, %v", size, way, info.Size(), err)
					}
					f.Close()
					if b, err := os.ReadFile(name); err != nil || !bytes.Equal(b, want) {
						t.Errorf("%d bytes by %s: %d are read, %v", size, way, len(b), err)
					}
					if i != 3 { // a program for each takes long
						continue
					}
					if out, err := helperCmd(t, "mmap", name).Output(); err != nil || string(out) != fmt.Sprintf("%x", sha256.Sum256(want)) {
						t.Errorf("%d bytes by %s: others through a mapping, %v", size, way, err)
					}
				}
			}
		})
	}
}

// TestViewsOfWhatIsOpen has a program hold a file open in one way when its object is
// replaced, and others open it in all ways: none fails, and each gets all bytes of
// one version, the new one if it comes by the name. What is open goes on with its version
// or is ESTALE. When nobody has the old version open any more, all see the new one.
func TestViewsOfWhatIsOpen(t *testing.T) {
	for _, mode := range viewModes() {
		for _, holder := range []string{"path", "overlay", "bind"} {
			t.Run(mode.name+" "+holder, func(t *testing.T) {
				c, m := mode.mount(t, 20*time.Millisecond, func(c *fakeClient) { c.Put("/x", 3_000_000, "v1") })
				v := viewsOf(t, m, "/x")
				// The overlay holds the node while it has the name, which the kernel could otherwise evict.
				pin, err := os.OpenFile(v.overlay, unix.O_PATH, 0)
				if err != nil {
					t.Fatal(err)
				}
				defer pin.Close()
				old, before := open(t, v.all()[holder]), c.BytesOf("/x")
				m.replace(t, c, "/x", 4_000_000, "v2")
				after := c.BytesOf("/x")
				for way, name := range v.all() {
					b, err := os.ReadFile(name)
					if err != nil || !bytes.Equal(b, after) && (way == "path" || !mode.local || !bytes.Equal(b, before)) {
						t.Errorf("by %s: %d bytes, %v", way, len(b), err)
					}
					if info, err := os.Stat(name); err != nil || info.Size() != int64(len(b)) {
						t.Errorf("by %s: the size is not that of the %d bytes: %v", way, len(b), err)
					}
					if way == holder {
						continue
					}
					if out, err := helperCmd(t, "mmap", name).Output(); err != nil || string(out) != fmt.Sprintf("%x", sha256.Sum256(b)) {
						t.Errorf("by %s: others through a mapping, %v", way, err)
					}
				}
				b := make([]byte, len(before))
				n, err := old.ReadAt(b, 0)
				if !bytes.Equal(b[:n], before[:n]) || err != nil && !errors.Is(err, unix.ESTALE) || mode.local && err != nil {
					t.Errorf("by who had it open: %d bytes, %v", n, err)
				}
				old.Close()
				for way, name := range v.all() {
					m.await(t, "the new version by "+way, func() bool {
						b, err := os.ReadFile(name)
						if err != nil {
							t.Fatal(way, err)
						}
						return bytes.Equal(b, after)
					})
				}
			})
		}
	}
}

// TestAttributesOfWhatIsOpen: the kernel asks for the attributes of an open file once, and
// shows who looks without a name the new ones when nobody has the old version open any more.
func TestAttributesOfWhatIsOpen(t *testing.T) {
	for _, mode := range viewModes() {
		t.Run(mode.name, func(t *testing.T) {
			c, m := mode.mount(t, 20*time.Millisecond, func(c *fakeClient) { c.Put("/x", 1000, "v0") })
			v := viewsOf(t, m, "/x")
			m.replace(t, c, "/x", 2000, "v1")
			f := open(t, v.bind) // by which the kernel forgets the attributes of v0
			size := func() int64 {
				info, err := os.Stat(v.bind)
				if err != nil {
					t.Fatal(err)
				}
				return info.Size()
			}
			if n := size(); n != 2000 {
				t.Errorf("%d bytes are shown", n)
			}
			m.replace(t, c, "/x", 3000, "v2")
			if n := size(); n != 2000 {
				t.Errorf("%d bytes are shown while the version before is open", n)
			}
			f.Close()
			m.await(t, "the new size", func() bool { return size() == 3000 })
		})
	}
}

// TestReopenedDescriptor opens a file by its descriptor in /proc: it is the version that the
// program has, or the new one if that is gone.
func TestReopenedDescriptor(t *testing.T) {
	for _, mode := range viewModes() {
		t.Run(mode.name, func(t *testing.T) {
			c, m := mode.mount(t, 20*time.Millisecond, func(c *fakeClient) { c.Put("/x", 3_000_000, "v1") })
			f, want := open(t, m.dir+"/x"), c.BytesOf("/x")
			m.replace(t, c, "/x", 10, "v2")
			if !mode.local {
				want = c.BytesOf("/x")
			}
			if b, err := os.ReadFile(fmt.Sprint("/proc/self/fd/", f.Fd())); err != nil || !bytes.Equal(b, want) {
				t.Errorf("%d bytes, %v", len(b), err)
			}
		})
	}
}

// TestViewsWhileReplaced reads an object in all ways while it is replaced again and again:
// no open fails, and each has the size and all the bytes of one version.
func TestViewsWhileReplaced(t *testing.T) {
	const times = 80
	for _, mode := range viewModes()[:2] { // the versions can be had for as long as they are open
		for _, valid := range []time.Duration{0, 5 * time.Millisecond} {
			t.Run(fmt.Sprintf("%s %v", mode.name, valid), func(t *testing.T) {
				c, m := mode.mount(t, valid, func(c *fakeClient) { c.Put("/x", 100_000, "v") })
				v := viewsOf(t, m, "/x")
				var mu sync.Mutex
				known := map[[32]byte]bool{sha256.Sum256(c.BytesOf("/x")): true}
				read, done := make(chan struct{}), make(chan struct{})
				var all sync.WaitGroup
				for way, name := range v.all() {
					for range 2 {
						all.Go(func() {
							for {
								b, size, err := readWhole(name)
								mu.Lock()
								whole := known[sha256.Sum256(b)]
								mu.Unlock()
								if err != nil || !whole || size != int64(len(b)) {
									t.Errorf("by %s: %d of %d bytes, of one version: %v, %v", way, len(b), size, whole, err)
								}
								select {
								case read <- struct{}{}:
								case <-done:
									return
								}
							}
						})
					}
				}
				random := testmode.Rand(t)
				for i := range times {
					mu.Lock()
					c.Put("/x", int64(1000+random.IntN(300_000)), fmt.Sprint("v", i))
					known[sha256.Sum256(c.BytesOf("/x"))] = true
					mu.Unlock()
					for range random.IntN(8) {
						<-read
					}
				}
				close(done)
				all.Wait()
			})
		}
	}
}

// readWhole opens a file and returns its bytes, and which size it had before.
func readWhole(name string) (b []byte, size int64, err error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, 0, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, 0, err
	}
	b, err = io.ReadAll(f)
	return b, info.Size(), err
}

// TestCompleteUnderAnOverlay has a program hold a file open through an overlay while it
// fills. When it is wholly cached, others open it in all ways, and by its name it is
// passed through.
func TestCompleteUnderAnOverlay(t *testing.T) {
	c := localFake(t)
	c.SetLocal(false)
	c.Put("/d/x", 3<<20, "v1")
	m := start(t, c, "")
	v, want := viewsOf(t, m, "/d/x"), c.BytesOf("/d/x")
	open(t, v.overlay)
	c.SetLocal(true)
	m.await(t, "an open by passthrough", func() bool {
		for way, name := range v.all() {
			if b, err := os.ReadFile(name); err != nil || !bytes.Equal(b, want) {
				t.Fatalf("by %s: %d bytes, %v", way, len(b), err)
			}
		}
		return m.opened(t, "passthrough", openfile.PassedOn) > 2
	})
}
