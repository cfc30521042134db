package blockio

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// manyFiles is a server of n files on one disk file each, every third of which
// is not cached.
func manyFiles(t *testing.T, n int) (s *server, disks []*os.File, tickets []*block.Ticket) {
	t.Helper()
	h := &testHandler{files: map[string]*testFile{}}
	for i := range n {
		name := fmt.Sprint(i)
		data := pattern(1000 + i)
		disk := onDisk(t, data)
		f := &testFile{data: data}
		if i%3 != 2 {
			f.give = reopened(disk, 0, int64(len(data)))
		}
		h.files[name] = f
		disks, tickets = append(disks, disk), append(tickets, ticketOf(name, int64(len(data))))
	}
	return startServer(t, "unix", DefaultServerConfig(), h), disks, tickets
}

// Each file of a question gets its own answer, in more files than one request
// can name, and nothing stays open on the server.
func TestOpenDescriptors(t *testing.T) {
	const n = 2*MaxDescriptors + 5
	s, disks, tickets := manyFiles(t, n)
	tickets = append(tickets, ticketOf("none", 10))
	answers := s.dial(t).OpenDescriptors(t.Context(), tickets, DescriptorOptions{Fill: true})
	if len(answers) != n+1 || !errors.Is(answers[n].Err, errs.NotFound) {
		t.Fatalf("%d answers, the last is %v", len(answers), answers[len(answers)-1].Err)
	}
	for i, a := range answers[:n] {
		if i%3 == 2 {
			if a.File != nil || !errors.Is(a.Err, errs.NotCached) {
				t.Fatalf("file %d: %v", i, a.Err)
			}
			continue
		}
		got := make([]byte, tickets[i].Length)
		if a.Err != nil {
			t.Fatalf("file %d: %v", i, a.Err)
		}
		if _, err := a.File.ReadAt(got, a.Base); err != nil || !bytes.Equal(got, pattern(1000+i)) {
			t.Fatalf("file %d has other bytes, %v", i, err)
		}
		if err := a.File.Close(); err != nil {
			t.Fatal(err)
		}
	}
	must.Eventually(t, "all descriptors are closed", func() bool {
		left := 0
		for _, disk := range disks {
			left += filesOpen(t, disk.Name()) - 1
		}
		return left == 0
	})
}

// A question about one file is as one about an open file: its error has the
// server's words, and the file may be fetched first.
func TestOpenOneDescriptor(t *testing.T) {
	f := &testFile{data: pattern(10), give: func(context.Context) (*os.File, int64, int64, error) {
		return nil, 0, 0, errs.E(errs.Busy, "hand out", "f", errors.New("the moon is full"))
	}}
	s := startServer(t, "unix", DefaultServerConfig(), oneFile(f))
	a := s.dial(t).OpenDescriptors(t.Context(), []*block.Ticket{ticketOf("f", 10)}, DescriptorOptions{Fill: true, Priority: PriorityLoad})
	if len(a) != 1 || !errors.Is(a[0].Err, errs.Busy) || !bytes.Contains([]byte(a[0].Err.Error()), []byte("the moon is full")) {
		t.Errorf("%+v", a)
	}
	if o := f.want.Load(); o == nil || !o.Fill || o.Priority != PriorityLoad {
		t.Errorf("the file was asked with %+v", o)
	}
	if n := f.closed.Load(); n != 1 {
		t.Errorf("it was closed %d times", n)
	}
	tcp := startServer(t, "tcp", DefaultServerConfig(), oneFile(f))
	a = tcp.dial(t).OpenDescriptors(t.Context(), []*block.Ticket{ticketOf("f", 10), ticketOf("f", 10)}, DescriptorOptions{})
	if len(a) != 2 || !errors.Is(a[0].Err, errs.Unsupported) || !errors.Is(a[1].Err, errs.Unsupported) {
		t.Errorf("by TCP: %+v", a)
	}
}

// A process that may open few more files gets those that it has room for, and
// says what is wrong with the others.
func TestOpenDescriptorsWithoutRoom(t *testing.T) {
	const files, room = 20, 5
	data := pattern(1000)
	disk := onDisk(t, data)
	h := &testHandler{files: map[string]*testFile{}}
	var tickets []*block.Ticket
	for i := range files {
		// Far up, so that the server, which is this process too, needs no room.
		far, err := unix.FcntlInt(disk.Fd(), unix.F_DUPFD_CLOEXEC, 900)
		if err != nil {
			t.Fatal(err)
		}
		name := fmt.Sprint(i)
		h.files[name] = &testFile{data: data, give: func(context.Context) (*os.File, int64, int64, error) {
			return os.NewFile(uintptr(far), disk.Name()), 0, int64(len(data)), nil
		}}
		tickets = append(tickets, ticketOf(name, int64(len(data))))
	}
	c := startServer(t, "unix", DefaultServerConfig(), h).dial(t)
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	low := limit
	low.Cur = lowestFree(t)
	for free := 1; free <= room; low.Cur++ {
		if _, err := unix.FcntlInt(uintptr(low.Cur), unix.F_GETFD, 0); err != nil {
			free++
		}
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &low); err != nil {
		t.Fatal(err)
	}
	answers := c.OpenDescriptors(t.Context(), tickets, DescriptorOptions{})
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	had := 0
	for i, a := range answers {
		if a.File == nil {
			if !errors.Is(a.Err, unix.EMFILE) {
				t.Errorf("file %d: %v", i, a.Err)
			}
			continue
		}
		had++
		got := make([]byte, len(data))
		if _, err := a.File.ReadAt(got, a.Base); err != nil || !bytes.Equal(got, data) {
			t.Errorf("file %d has other bytes, %v", i, err)
		}
		a.File.Close()
	}
	if had == 0 || had > room || len(answers) != files {
		t.Errorf("%d descriptors came of %d, where %d have room", had, len(answers), room)
	}
	if _, err := c.Open(t.Context(), tickets[0]); err != nil {
		t.Errorf("the connection did not outlive it: %v", err)
	}
}

// Requests that no client of ours sends are answered, and cost nothing.
func TestBadTickets(t *testing.T) {
	s := startServer(t, "unix", DefaultServerConfig(), oneFile(&testFile{data: pattern(10)}))
	nc := s.raw(t)
	one, err := appendTicket([]byte{0, 0, 0, 0}, ticketOf("f", 10))
	if err != nil {
		t.Fatal(err)
	}
	one[0] = byte(len(one) - ticketPrefix)
	for name, payload := range map[string][]byte{
		"cut off":        one[:len(one)-1],
		"cut behind one": append(bytes.Clone(one), 1, 0),
		"too long":       append([]byte{255, 255, 255, 255}, one...),
		"empty":          {0, 0, 0, 0, 0},
		"no ticket":      {1, 0, 0, 0, 7},
		"too many":       bytes.Repeat(one, MaxDescriptors+1),
	} {
		h := header{Op: opOpenFD, RequestID: 9, Length: uint32(len(payload))}
		if _, err := nc.Write(append(appendHeader(nil, &h), payload...)); err != nil {
			t.Fatal(err)
		}
		if e, err := nextEnd(nc, 9); err != nil || e.Kind != errs.Invalid {
			t.Errorf("%s: %+v, %v", name, e, err)
		}
	}
}

func FuzzPassed(f *testing.F) {
	f.Add(appendPassed(nil, &passedPayload{Base: 7, Length: 9}), int64(9))
	f.Add(appendPassed(nil, &passedPayload{Failed: true, Kind: errs.NotCached}), int64(9))
	f.Fuzz(func(t *testing.T, b []byte, length int64) {
		if len(b) != passedSize || length < 0 || length > block.MaxFileLength {
			return
		}
		p, err := parsePassed(b, length)
		if err != nil {
			return
		}
		b = bytes.Clone(b)
		clear(b[20:]) // reserved
		if again := appendPassed(nil, &p); !bytes.Equal(again, b) {
			t.Errorf("%x encodes to %x", b, again)
		}
		if !p.Failed && int64(p.Base)+length < 0 {
			t.Errorf("accepted a base of %d for %d bytes", p.Base, length)
		}
	})
}

// FuzzOpenDescriptors feeds a client that waits for the descriptors of three
// files. What comes is what the answer says, and nothing else stays open.
func FuzzOpenDescriptors(f *testing.F) {
	const length = 1000
	disk := onDisk(f, pattern(length))
	answer := func(outcomes ...bool) []byte {
		var payload []byte
		for _, ok := range outcomes {
			p := passedPayload{Length: length}
			if !ok {
				p = passedPayload{Failed: true, Kind: errs.NotCached}
			}
			payload = appendPassed(payload, &p)
		}
		b := append(appendHeader(nil, &header{Op: opData, RequestID: 2, Length: uint32(len(payload))}), payload...)
		return appendEnd(appendHeader(b, &header{Op: opEnd, RequestID: 2, Length: endFixed}), &endPayload{})
	}
	f.Add(uint8(3), answer(true, true, true))
	f.Add(uint8(2), answer(true, false, true))
	f.Add(uint8(2), answer(true, true, true))
	f.Add(uint8(3), answer(true, false, true))
	f.Add(uint8(0), answer(false, false, false))
	f.Add(uint8(1), answer(false, false, false))
	f.Add(uint8(2), answer(true, true))
	f.Fuzz(func(t *testing.T, pass uint8, b []byte) {
		near, far := socketPair(t)
		var served sync.WaitGroup
		served.Go(func() {
			defer far.Close()
			if err := lieUntil(far, openedFrame(1)); err != nil {
				t.Error(err)
				return
			}
			files := make([]*os.File, pass%5)
			for i := range files {
				files[i] = disk
			}
			if len(b) == 0 {
				files = nil
			}
			passing(t, far, fixFrames(b), files...)
			_ = far.CloseWrite()
			_, _ = io.Copy(io.Discard, far) // until the client has enough
		})
		c := trusting(t, near)
		mustOpen(t, c, "f", length)
		tickets := []*block.Ticket{ticketOf("a", length), ticketOf("b", length), ticketOf("c", length)}
		for i, a := range c.OpenDescriptors(t.Context(), tickets, DescriptorOptions{}) {
			if (a.Err == nil) != (a.File != nil) {
				t.Errorf("file %d: %v, %v", i, a.File, a.Err)
			}
			if a.File != nil {
				a.File.Close()
			}
		}
		c.Close()
		served.Wait()
		noneLeft(t, disk)
	})
}
