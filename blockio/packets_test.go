package blockio

import (
	"bytes"
	"net"
	"slices"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/must"
)

// A small file is one packet in each direction: CLOSE travels with the next request, and END with the bytes.
func TestPacketsOfSmallFiles(t *testing.T) {
	const files = 200
	data := pattern(smallSize + 1)
	f, l := &testFile{data: data, disk: onDisk(t, data)}, listenKept(t)
	c := serveOn(t, NewServer(DefaultServerConfig(), Identity{WorkerID: "w1", BootID: "b1"}, oneFile(f), discard(), nil), "tcp", l).dial(t)
	for range files {
		got := make([]byte, len(data))
		h, err := c.OpenRead(t.Context(), ticketOf("f", int64(len(data))), got, 0, ReadOptions{})
		if err != nil || !bytes.Equal(got, data) {
			t.Fatalf("other bytes, or %v", err)
		}
		c.CloseHandle(h)
	}
	if !must.Poll(func() bool { return f.closed.Load() == files }) {
		t.Errorf("%d of %d handles were closed", f.closed.Load(), files)
	}
	control(<-l.accepted, func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		if err != nil || max(info.Data_segs_in, info.Data_segs_out-info.Total_retrans) > files*5/4 {
			t.Errorf("%d packets in and %d out for %d files: %v", info.Data_segs_in, info.Data_segs_out, files, err)
		}
		if corked, err := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_CORK); corked != 0 || err != nil {
			t.Errorf("TCP_CORK is %d after the last answer: %v", corked, err)
		}
	})
}

// The reader sleeps until much of a large frame is there, but never for more than will come.
func TestLowWaterFollowsTheFrame(t *testing.T) {
	l := listenKept(t)
	defer l.Close()
	near, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	var reading sync.WaitGroup
	defer reading.Wait()
	defer near.Close()
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	const frame = directAtOnce + directSize
	data, got, k := pattern(frame+1), make([]byte, frame), newCall()
	k.length = frame
	k.into(got, 0)
	reading.Go(func() {
		f := newFrameReader(near, 0)
		err := f.deliver(k, frame)
		if next, _ := f.need(1); !bytes.Equal(slices.Concat(got, next), data) {
			t.Errorf("other bytes: %v", err)
		}
	})
	rest := data
	for _, want := range []int{directAtOnce, directSize, 1} {
		var mark int
		if !must.Poll(func() bool {
			control(near, func(fd int) { mark, _ = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT) })
			return mark == max(min(k.room(), directAtOnce), 1) && (want > 1 || mark == 1)
		}) {
			t.Fatalf("SO_RCVLOWAT is %d with %d bytes left", mark, k.room())
		}
		if _, err := far.Write(rest[:want]); err != nil {
			t.Fatal(err)
		}
		rest = rest[want:]
	}
	reading.Wait()
}
