// Package opener keeps the files that a test uses on mounts open in a child process, the opener.
// Were they open in the test, each process that it starts would close its copies of them at exec.
// That is a flush, which commits half a change, or waits for the very process that is paused or
// being started. Each opener also has its own fcntl(2) locks, and a session (setsid(2)) of its own.
package opener

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/rpc"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// argument is the only one of an opener.
const argument = "opener"

// Main serves and exits if this process is an opener. A program that starts some calls it first.
func Main() {
	if slices.Equal(os.Args[1:], []string{argument}) {
		go Serve(pipes{os.Stdin, os.Stdout})
		for hangUp := []unix.PollFd{{Fd: 0}}; hangUp[0].Revents == 0; { // Serve would wait for calls that block
			_, _ = unix.Poll(hangUp, -1)
		}
		os.Exit(0)
	}
}

type pipes struct {
	io.Reader
	io.WriteCloser
}

// Serve returns when the other end is closed.
func Serve(conn io.ReadWriteCloser) {
	server := rpc.NewServer()
	_ = server.RegisterName("Opener", &service{}) // its method has the right form
	server.ServeConn(conn)
}

// Call is a request to an opener.
type Call struct {
	Op, Name string
	Number   int64 // flags, an offset or a command
	Data     []byte
	Lock     unix.Flock_t
}

// Reply is the answer to a Call.
type Reply struct {
	Errno syscall.Errno
	Data  []byte
	Lock  unix.Flock_t
}

type service struct{ files sync.Map }

// Do answers a call.
func (s *service) Do(c Call, r *Reply) (err error) {
	stored, _ := s.files.Load(c.Name)
	f, _ := stored.(*os.File) // the methods of nil fail
	switch c.Op {
	case "open":
		if f, err = os.OpenFile(c.Name, int(c.Number), 0o600); err == nil {
			s.files.Store(c.Name, f)
		}
	case "read":
		r.Data, err = io.ReadAll(io.NewSectionReader(f, 0, math.MaxInt64))
	case "write":
		_, err = f.Write(c.Data)
	case "pwrite":
		_, err = f.WriteAt(c.Data, c.Number)
	case "fsync":
		err = f.Sync()
	case "close":
		s.files.Delete(c.Name)
		err = f.Close()
	case "flock":
		err = unix.Flock(int(f.Fd()), int(c.Number))
	case "fcntl":
		r.Lock = c.Lock
		err = unix.FcntlFlock(f.Fd(), int(c.Number), &r.Lock)
	case "rename":
		err = unix.Rename(c.Name, string(c.Data))
	case "unlink":
		err = unix.Unlink(c.Name)
	case "chmod":
		err = unix.Chmod(c.Name, uint32(c.Number))
	case "sh":
		if r.Data, err = exec.CommandContext(context.Background(), "sh", "-ec", c.Name).CombinedOutput(); err != nil {
			err = fmt.Errorf("%w: %s", err, r.Data)
		}
	}
	if errors.As(err, &r.Errno) {
		return nil
	}
	return err
}

// Process is an opener. It is safe for concurrent use, and ends when it is closed. The errors of
// its system calls wrap a syscall.Errno.
type Process struct{ *rpc.Client }

// Start starts an opener.
func Start(ctx context.Context) (Process, error) {
	cmd := exec.CommandContext(context.WithoutCancel(ctx), "/proc/self/exe", argument)
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Setsid: true}
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return Process{}, err
	}
	go func() { _, _ = cmd.Process.Wait() }() // its calls tell of its end
	return Process{rpc.NewClient(pipes{out, in})}, nil
}

func (p Process) ask(c Call) (r Reply, err error) {
	if err = p.Call("Opener.Do", c, &r); r.Errno != 0 {
		err = &os.PathError{Op: c.Op, Path: c.Name, Err: r.Errno}
	}
	return r, err
}

func (p Process) do(c Call) error {
	_, err := p.ask(c)
	return err
}

// Rename is rename(2).
func (p Process) Rename(from, to string) error {
	return p.do(Call{Op: "rename", Name: from, Data: []byte(to)})
}

// Unlink is unlink(2).
func (p Process) Unlink(name string) error { return p.do(Call{Op: "unlink", Name: name}) }

// Chmod is chmod(2).
func (p Process) Chmod(name string, mode uint32) error {
	return p.do(Call{Op: "chmod", Name: name, Number: int64(mode)})
}

// Shell runs a script in a child of the opener.
func (p Process) Shell(script string) error { return p.do(Call{Op: "sh", Name: script}) }

// Open opens a file. An opener has a name open at most once.
func (p Process) Open(name string, flags int) (File, error) {
	return File{p, name}, p.do(Call{Op: "open", Name: name, Number: int64(flags)})
}

// File is a file that an opener has open.
type File struct {
	Opener Process
	Name   string
}

// ReadAll reads from the start to the end.
func (f File) ReadAll() ([]byte, error) {
	r, err := f.Opener.ask(Call{Op: "read", Name: f.Name})
	return r.Data, err
}

// Write is write(2).
func (f File) Write(p []byte) (int, error) {
	if err := f.Opener.do(Call{Op: "write", Name: f.Name, Data: p}); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Pwrite is pwrite(2).
func (f File) Pwrite(p []byte, off int64) error {
	return f.Opener.do(Call{Op: "pwrite", Name: f.Name, Data: p, Number: off})
}

// Sync is fsync(2).
func (f File) Sync() error { return f.Opener.do(Call{Op: "fsync", Name: f.Name}) }

// Close is close(2).
func (f File) Close() error { return f.Opener.do(Call{Op: "close", Name: f.Name}) }

// Fcntl is fcntl(2) with a command for locks.
func (f File) Fcntl(command int, l unix.Flock_t) (unix.Flock_t, error) {
	r, err := f.Opener.ask(Call{Op: "fcntl", Name: f.Name, Number: int64(command), Lock: l})
	return r.Lock, err
}

// Kind is a kind of lock.
type Kind string

// The kinds of locks.
const (
	Flock Kind = "flock"
	Fcntl Kind = "fcntl"
)

// Kinds returns them all.
func Kinds() []Kind { return []Kind{Flock, Fcntl} }

// Lock locks or unlocks the whole file. how is as for flock(2), with either kind.
func (f File) Lock(kind Kind, how int) error {
	if kind == Flock {
		return f.Opener.do(Call{Op: "flock", Name: f.Name, Number: int64(how)})
	}
	command, types := unix.F_SETLKW, map[int]int16{unix.LOCK_SH: unix.F_RDLCK, unix.LOCK_EX: unix.F_WRLCK, unix.LOCK_UN: unix.F_UNLCK}
	if how&unix.LOCK_NB != 0 {
		command = unix.F_SETLK
	}
	_, err := f.Fcntl(command, unix.Flock_t{Type: types[how&^unix.LOCK_NB]})
	return err
}
