package sendfile

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// Blocks that cut the kernel's largest pieces are not sent from their file.
func TestKeeps(t *testing.T) {
	usual := os.Getpagesize() == 4<<10
	for size, want := range map[int64]bool{LargestFolio: usual, 3 * LargestFolio: usual, LargestFolio / 2: false, 5 << 20: false} {
		if got := Keeps(size); got != want {
			t.Errorf("blocks of %d bytes: %v, want %v", size, got, want)
		}
	}
}

func TestSend(t *testing.T) {
	data := bytes.Repeat([]byte("0123456789abcdef"), 1<<16) // more than a socket takes at once
	name := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(name, data, 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(pair[0])
	const start = 5
	var got []byte
	off, full := int64(start), false
	for {
		n, err := Send(pair[0], int(f.Fd()), &off, len(data)) // more than there is
		if p := make([]byte, n); n > 0 {
			if k, err := unix.Read(pair[1], p); err != nil || k < n {
				t.Fatalf("read %d of %d bytes: %v", k, n, err)
			}
			got = append(got, p...)
		}
		if off != int64(start+len(got)) {
			t.Fatalf("at %d behind %d bytes", off, len(got))
		}
		if errors.Is(err, io.ErrUnexpectedEOF) && !IsOfSocket(err) {
			break
		}
		if !errors.Is(err, unix.EAGAIN) || !IsOfSocket(err) {
			t.Fatal(err)
		}
		full = true
	}
	if !bytes.Equal(got, data[start:]) || !full {
		t.Errorf("%d other bytes, want %d; the socket was full: %v", len(got), len(data)-start, full)
	}
	if err := unix.Close(pair[1]); err != nil {
		t.Fatal(err)
	}
	off = 0
	if _, err := Send(pair[0], int(f.Fd()), &off, 10); !IsOfSocket(err) || errors.Is(err, unix.EAGAIN) {
		t.Errorf("to nobody: %v", err)
	}
}

func TestLoadWaitsForTheDisk(t *testing.T) {
	const off, n = 1 << 20, 100 << 10
	f, err := os.Create(filepath.Join(t.TempDir(), "f"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	fd := int(f.Fd())
	_, err = f.Write(make([]byte, 2*off))
	if err := errors.Join(err, f.Sync(), unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED)); err != nil {
		t.Fatal(err)
	}
	Load(fd, off, n)
	// A read that may not wait gives only what is cached. Some file systems, such as tmpfs, have no such reads.
	got, err := unix.Preadv2(fd, [][]byte{make([]byte, 1)}, off+n-1, unix.RWF_NOWAIT)
	if got != 1 && !errors.Is(err, unix.EOPNOTSUPP) {
		t.Errorf("the end of the range is not cached: %v", err)
	}
}
