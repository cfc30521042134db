package hosts

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Link is a host's connection to the bridge. The zero value is as fast as the kernel.
type Link struct {
	Delay time.Duration // of all that the host sends, so a round trip between two hosts takes twice as long
	Rate  int64         // bytes a second in each direction, shared by all connections; 0: unlimited
}

const (
	// maxFrame holds 64 KiB of TCP with all headers. The kernel does not cut that into packets.
	maxFrame = 65 << 10
	// A cable drops frames, as a switch does, while maxBacklog bytes wait for their turn or
	// maxFrames are under way.
	maxBacklog, maxFrames = 4 << 20, 4096
	tunDevice             = "/dev/net/tun"
)

// cable implements a Link by forwarding frames between two TAP devices, since many kernels lack
// netem. The kernel's work to receive a frame so counts as CPU time of this process.
type cable struct {
	bridge, host *os.File
	running      sync.WaitGroup
}

type frame struct {
	buf [maxFrame]byte
	n   int
	due time.Time
}

// newCable makes the host's eth0, and its port at the bridge.
func newCable(h *host, link Link) (c *cable, err error) {
	c = &cable{}
	if c.bridge, err = openTAP(h.port); err != nil {
		return nil, err
	}
	err = h.do(func() (err error) {
		c.host, err = openTAP("eth0")
		return err
	})
	if err != nil {
		return nil, errors.Join(err, c.bridge.Close())
	}
	c.forward(c.bridge, c.host, link)
	c.forward(c.host, c.bridge, Link{Rate: link.Rate})
	return c, nil
}

func openTAP(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	fd, err := unix.Open(tunDevice, unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("a link with a delay or a rate needs %s: %w", tunDevice, err)
	}
	if err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err == nil {
		err = unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, unix.TUN_F_CSUM|unix.TUN_F_TSO4)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("make the TAP device %s: %w", name, err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), name), nil
}

// forward starts one direction, which runs until its source is closed.
func (c *cable) forward(to, from *os.File, link Link) {
	frames, underWay := &sync.Pool{New: func() any { return new(frame) }}, make(chan *frame, maxFrames)
	c.running.Go(func() {
		defer close(underWay)
		for line := (schedule{Link: link}); ; {
			f := frames.Get().(*frame)
			n, err := from.Read(f.buf[:])
			if err != nil {
				return
			}
			if due, ok := line.add(time.Now(), n); ok && len(underWay) < maxFrames {
				f.n, f.due = n, due
				underWay <- f
			} else {
				frames.Put(f)
			}
		}
	})
	c.running.Go(func() {
		for f := range underWay {
			for d := time.Until(f.due); d > 0; d = time.Until(f.due) {
				_ = unix.Nanosleep(new(unix.NsecToTimespec(int64(d))), nil) // Go's timers take a millisecond at least
			}
			// Any other error, as of a device that is down, loses only this frame.
			if _, err := to.Write(f.buf[:f.n]); errors.Is(err, os.ErrClosed) {
				return
			}
			frames.Put(f)
		}
	})
}

// close removes both devices.
func (c *cable) close() error {
	defer c.running.Wait()
	return errors.Join(c.bridge.Close(), c.host.Close())
}

// schedule computes the arrivals in one direction of a link.
type schedule struct {
	Link

	idle time.Time // when all frames so far have been sent
}

// add returns when a frame of n bytes arrives, or false if it is dropped.
func (s *schedule) add(now time.Time, n int) (due time.Time, ok bool) {
	if s.idle.Before(now) {
		s.idle = now
	}
	if s.Rate > 0 {
		if s.idle.Sub(now) >= maxBacklog*time.Second/time.Duration(s.Rate) {
			return due, false
		}
		s.idle = s.idle.Add(time.Duration(n) * time.Second / time.Duration(s.Rate))
	}
	return s.idle.Add(s.Delay), true
}
