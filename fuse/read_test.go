package fuse

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/internal/size"
	"millrace/internal/testmode"
)

// TestReadsFromLocalFiles reads through the kernel, by requests of all
// lengths, what lies in a local file, at its start or behind something else.
func TestReadsFromLocalFiles(t *testing.T) {
	const length = 5<<20 + 4321
	for _, base := range []int64{0, 12345} {
		for name, spliced := range map[string]openfile.Span{"default": {}, "splice": {From: 0, To: kernel.MaxRead}, "pread": {From: 1, To: 0}} {
			t.Run(fmt.Sprintf("%s, base %d", name, base), func(t *testing.T) {
				c := newFake(time.Hour)
				c.Put("/x", length, "v1")
				c.Put("/small", 100<<10, "v1")
				c.Local, c.Base = t.TempDir(), base
				m := startMount(t, c, "", func(m *Mount) { m.spliced = spliced }, copyPath)
				for _, p := range []string{"/x", "/small"} {
					if b, err := os.ReadFile(m.dir + p); err != nil || !bytes.Equal(b, c.BytesOf(p)) {
						t.Fatalf("%s: %d bytes, %v", p, len(b), err)
					}
				}
				want := c.BytesOf("/x")
				fd, err := unix.Open(filepath.Join(m.dir, "x"), unix.O_RDONLY|unix.O_DIRECT, 0)
				if err != nil {
					t.Fatal(err)
				}
				defer unix.Close(fd)
				if _, err := unix.Pread(fd, make([]byte, 10), 0); err != nil { // asks for the descriptor
					t.Fatal(err)
				}
				before := c.Reads.Load()
				var wg sync.WaitGroup
				for g := range 4 {
					wg.Go(func() {
						rnd := rand.New(rand.NewPCG(uint64(g), 1))
						for range 50 {
							off, p := rnd.Int64N(length), make([]byte, 1+rnd.IntN(1<<20))
							n, err := unix.Pread(fd, p, off)
							if err != nil || n != min(len(p), length-int(off)) || !bytes.Equal(p[:n], want[off:][:n]) {
								t.Errorf("%d bytes at %d: %d, %v", len(p), off, n, err)
							}
						}
					})
				}
				wg.Wait()
				if n := c.Reads.Load() - before; n != 0 {
					t.Errorf("%d reads went through the client", n)
				}
			})
		}
	}
}

// TestLocalFileThatFails has a descriptor that cannot be read: programs see
// the client's bytes.
func TestLocalFileThatFails(t *testing.T) {
	for name, spliced := range map[string]openfile.Span{"splice": {From: 0, To: kernel.MaxRead}, "pread": {From: 1, To: 0}} {
		t.Run(name, func(t *testing.T) {
			c := newFake(time.Hour)
			c.Put("/x", 3<<20, "v1")
			c.Local, c.LocalFlags = t.TempDir(), os.O_WRONLY
			m := startMount(t, c, "", func(m *Mount) { m.spliced = spliced }, copyPath)
			b, err := os.ReadFile(filepath.Join(m.dir, "x"))
			if err != nil || !bytes.Equal(b, c.BytesOf("/x")) {
				t.Errorf("%d bytes, %v", len(b), err)
			}
			if c.Reads.Load() == 0 {
				t.Error("nothing was read through the client")
			}
		})
	}
}

// TestLocalFileThatIsShort is not read: its end is not the file's.
func TestLocalFileThatIsShort(t *testing.T) {
	c := newFake(time.Hour)
	c.Put("/x", 1<<20, "v1")
	c.Local = t.TempDir()
	name := filepath.Join(c.Local, c.Entries["/x"].FileID.String())
	if err := os.WriteFile(name, c.BytesOf("/x")[:1<<20-1], 0o600); err != nil {
		t.Fatal(err)
	}
	m := start(t, c, "", copyPath)
	if b, err := os.ReadFile(filepath.Join(m.dir, "x")); err != nil || !bytes.Equal(b, c.BytesOf("/x")) {
		t.Errorf("%d bytes, %v", len(b), err)
	}
	if n := c.Descriptors.Load(); n != 0 {
		t.Errorf("%d descriptors are open", n)
	}
}

// TestReadAhead looks at what the kernel was told, and that it asks for as
// much at once.
func TestReadAhead(t *testing.T) {
	testmode.Alone(t)
	for _, ahead := range []size.Bytes{128 * size.KiB, size.MiB, 4 * size.MiB} {
		t.Run(ahead.String(), func(t *testing.T) {
			c := newFake(time.Hour)
			c.Put("/x", 32<<20, "v1")
			m := start(t, c, "", func(c *Config) { c.ReadAhead = ahead })
			var st unix.Stat_t
			if err := unix.Stat(m.dir, &st); err != nil {
				t.Fatal(err)
			}
			name := fmt.Sprintf("/sys/class/bdi/%d:%d/read_ahead_kb", unix.Major(st.Dev), unix.Minor(st.Dev))
			b, err := os.ReadFile(name)
			if err != nil {
				t.Skip("SKIPPED, NOT TESTED: ", err)
			}
			if kb, err := strconv.Atoi(strings.TrimSpace(string(b))); err != nil || size.Bytes(kb)*size.KiB != ahead {
				t.Fatalf("%s is %s, want %v", name, b, ahead)
			}
			f, err := os.Open(filepath.Join(m.dir, "x"))
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			buf := make([]byte, 64<<10)
			for range 32 << 20 / len(buf) {
				if _, err := f.Read(buf); err != nil {
					t.Fatal(err)
				}
			}
			// The window grows to its bound after a few reads.
			want := 32 << 20 / min(int64(ahead), kernel.MaxRead)
			// What is read ahead may be dropped before it is used, where memory is
			// short, and is asked for again: the size of the requests tells.
			if n, asked := c.Reads.Load(), c.BytesAsked.Load(); asked/n < 32<<20/(want+want/4+8) {
				t.Errorf("read_ahead %v: %d requests for %d bytes, want %d for 32 MiB", ahead, n, asked, want)
			}
		})
	}
}

// TestLocalFileThatEndsEarly has a local file that lost its end, as one does
// to a reader when the disk fails behind the first pages of a read: programs
// see the client's bytes, not zeros or the end of the file.
func TestLocalFileThatEndsEarly(t *testing.T) {
	const length = 8 << 20
	for name, spliced := range map[string]openfile.Span{"default": {}, "splice": {From: 0, To: kernel.MaxRead}, "pread": {From: 1, To: 0}} {
		t.Run(name, func(t *testing.T) {
			c := newFake(time.Hour)
			c.Put("/x", length, "v1")
			c.Local = t.TempDir()
			m := startMount(t, c, "", func(m *Mount) { m.spliced = spliced }, copyPath)
			f := open(t, filepath.Join(m.dir, "x"))
			first := make([]byte, 4096)
			if _, err := f.ReadAt(first, 0); err != nil { // from the local file from now on
				t.Fatal(err)
			}
			if err := os.Truncate(filepath.Join(c.Local, c.Entries["/x"].FileID.String()), length/2+5000); err != nil {
				t.Fatal(err)
			}
			if b := readAll(t, f, length); !bytes.Equal(b, c.BytesOf("/x")) {
				t.Error("other bytes")
			}
		})
	}
}
