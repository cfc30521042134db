package upgrade

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
	"millrace/internal/peercred"
	"millrace/internal/wait"
)

const (
	socketName     = "upgrade.sock"
	network        = "unixpacket"
	maxMessage     = 64 << 10
	requestTimeout = 5 * time.Second
)

// Request asks a process for an upgrade.
type Request struct {
	// Binary is the absolute path of what it is to execute. Without one, the sender takes over.
	Binary string `json:"binary"`
	// Protocol is the number of such a sender.
	Protocol int `json:"protocol"`
	// Options are mount options that the sender expects to be in effect.
	Options string `json:"options"`
}

// Outcome answers a Request.
type Outcome struct {
	Error   string        `json:"error"`
	Version string        `json:"version"`
	Pause   time.Duration `json:"pause"`
}

// Conn carries one request.
type Conn struct{ socket *net.UnixConn }

// Close ends it.
func (c *Conn) Close() error { return c.socket.Close() }

// Refuse answers with an error, and closes.
func (c *Conn) Refuse(why error) {
	_, _ = c.send(Outcome{Error: why.Error()}), c.Close() // the sender may be gone
}

func (c *Conn) send(message any, files ...*os.File) error {
	text, err := json.Marshal(message)
	if err != nil {
		return err
	}
	var fds []int
	for _, f := range files {
		fds = append(fds, int(f.Fd()))
	}
	_, _, err = c.socket.WriteMsgUnix(text, unix.UnixRights(fds...), nil)
	return err
}

func (c *Conn) receive(message any) (files []*os.File, _ error) {
	text, control := make([]byte, maxMessage), make([]byte, unix.CmsgSpace(4*filesAtOnce))
	n, controls, flags, _, err := c.socket.ReadMsgUnix(text, control)
	if err != nil {
		return nil, err
	}
	all, err := unix.ParseSocketControlMessage(control[:controls])
	for _, m := range all {
		fds, _ := unix.ParseUnixRights(&m) // no other kind was asked for
		for _, fd := range fds {
			files = append(files, os.NewFile(uintptr(fd), "inherited"))
		}
	}
	if flags&unix.MSG_CTRUNC != 0 {
		err = unix.EMFILE
	}
	return files, cmp.Or(err, json.Unmarshal(text[:n], message))
}

// inDir calls use with an address of the socket of a directory, however long its path is.
func inDir(dir string, use func(*net.UnixAddr) error) error {
	d, err := os.OpenFile(dir, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer d.Close()
	err = use(&net.UnixAddr{Net: network, Name: filepath.Join(pathOf(d), socketName)})
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return &os.PathError{Op: "use", Path: filepath.Join(dir, socketName), Err: errno}
	}
	return err
}

// Listener takes the requests to a process.
type Listener struct {
	socket *net.UnixListener
	path   string
}

// Listen listens in a data directory, which the caller has locked.
func Listen(dir string) (*Listener, error) {
	l := &Listener{path: filepath.Join(dir, socketName)}
	_ = os.Remove(l.path) // of a predecessor
	return l, inDir(dir, func(a *net.UnixAddr) (err error) {
		if l.socket, err = net.ListenUnix(network, a); err == nil {
			l.socket.SetUnlinkOnClose(false)
		}
		return err
	})
}

// Serve calls accept with one request after the other, and refuses those for which it fails. It returns the first
// that is accepted, or nil when ctx has ended. The listener is closed then.
func (l *Listener) Serve(ctx context.Context, accept func(*Conn, Request) error) *Conn {
	defer l.socket.Close()
	defer context.AfterFunc(ctx, func() { _ = l.socket.Close() })()
	for ctx.Err() == nil {
		socket, err := l.socket.AcceptUnix()
		if err != nil {
			_ = wait.For(ctx, time.Second) // the process may be out of descriptors
			continue
		}
		c := &Conn{socket}
		r, err := c.request()
		if err == nil {
			err = accept(c, r)
		}
		if err == nil {
			return c
		}
		c.Refuse(err)
	}
	_ = os.Remove(l.path) // else the next process does it
	return nil
}

func (c *Conn) request() (r Request, _ error) {
	if !peercred.MayHaveDescriptors(c.socket, nil) {
		return r, errors.New("only root and the user of the process may upgrade it")
	}
	_ = c.socket.SetReadDeadline(time.Now().Add(requestTimeout)) // the read tells
	_, err := c.receive(&r)
	return r, err
}

// Dial connects to the process that has a data directory, and runs as that user.
func Dial(dir string, uid int) (*Conn, error) {
	c := &Conn{}
	err := inDir(dir, func(a *net.UnixAddr) (err error) {
		c.socket, err = net.DialUnix(network, nil, a)
		return err
	})
	if err != nil {
		return nil, err
	}
	if peer, ok := peercred.UID(c.socket); !ok || peer != uid {
		return nil, errors.Join(errs.Errorf(errs.Permission, "the process of %s is not of user %d", dir, uid), c.Close())
	}
	return c, nil
}

// Ask sends a request that names a binary, and waits until that works or has failed.
func (c *Conn) Ask(ctx context.Context, r Request) (o Outcome, err error) {
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	if err = c.send(r); err == nil {
		_, err = c.receive(&o)
	}
	if err != nil {
		return o, fmt.Errorf("no answer has come; see the log of the process: %w", cmp.Or(ctx.Err(), err))
	}
	if o.Error != "" {
		return o, errors.New(o.Error)
	}
	return o, nil
}
