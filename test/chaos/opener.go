package main

import (
	"context"
	"errors"
	"io"
	"net/rpc"
	"os"
	"os/exec"
	"sync"

	"millrace/internal/child"
)

// The files that are written on mounts are open in a child of this program, the opener. Were they
// open here, each process that is started would close its copies of them at exec. That is a
// flush, which commits half a change, or waits for the very worker that is being started.

// openerArg is the only argument of that child.
const openerArg = "opener"

// Opener is the service of the child. A name is open at most once.
type Opener struct{ files sync.Map }

// FileCall is the argument of its methods.
type FileCall struct {
	Name   string
	Flags  int
	Data   []byte
	Offset int64
}

// Open opens a file, which Close must close.
func (o *Opener) Open(c FileCall, _ *struct{}) error {
	f, err := os.OpenFile(c.Name, c.Flags, 0o600)
	if err == nil {
		o.files.Store(c.Name, f)
	}
	return err
}

func (o *Opener) file(name string) *os.File {
	stored, _ := o.files.Load(name)
	f, _ := stored.(*os.File) // the methods of nil fail
	return f
}

// Write writes at the offset, or appends if that is negative.
func (o *Opener) Write(c FileCall, _ *struct{}) (err error) {
	if c.Offset < 0 {
		_, err = o.file(c.Name).Write(c.Data)
	} else {
		_, err = o.file(c.Name).WriteAt(c.Data, c.Offset)
	}
	return err
}

// Sync is fsync.
func (o *Opener) Sync(c FileCall, _ *struct{}) error { return o.file(c.Name).Sync() }

// Close closes a file.
func (o *Opener) Close(c FileCall, _ *struct{}) error {
	defer o.files.Delete(c.Name)
	return o.file(c.Name).Close()
}

type pipes struct {
	io.Reader
	io.WriteCloser
}

// serveOpener returns when the other end is closed.
func serveOpener(conn io.ReadWriteCloser) error {
	server := rpc.NewServer()
	if err := server.Register(&Opener{}); err != nil {
		return err
	}
	server.ServeConn(conn)
	return nil
}

// startOpener starts the child, which ends when the client is closed.
func startOpener(ctx context.Context) (*rpc.Client, error) {
	cmd := exec.CommandContext(context.WithoutCancel(ctx), "/proc/self/exe", openerArg)
	cmd.Stderr = os.Stderr
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return nil, err
	}
	if _, err := child.Start(cmd); err != nil {
		return nil, err
	}
	return rpc.NewClient(pipes{out, in}), nil
}

// openFile is a file that the opener has open.
type openFile struct {
	opener *rpc.Client
	name   string
}

func (f openFile) call(method string, c FileCall) error {
	c.Name = f.name
	return f.opener.Call("Opener."+method, c, &struct{}{})
}

func (f openFile) Write(p []byte) (int, error) {
	if err := f.call("Write", FileCall{Data: p, Offset: -1}); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (f openFile) Sync() error  { return f.call("Sync", FileCall{}) }
func (f openFile) Close() error { return f.call("Close", FileCall{}) }
