package upgrade

import (
	"maps"
	"net"
	"os"
	"slices"

	"millrace/internal/errs"
)

// Supervised reports whether this process is the child of a Supervisor.
func (p *Process) Supervised() bool { return p != nil && p.supervisor != nil }

// NeedsSupervisor reports whether args are the command line of this process, and no other has started it for a purpose
// of this package.
func (p *Process) NeedsSupervisor(args []string) bool {
	return p != nil && p.supervisor == nil && p.check == 0 && p.inherited == nil && slices.Equal(p.argv[1:], args)
}

// Deposit gives the supervisor, if there is one, a copy of a state in place of the last. If this process crashes, its
// present binary is started again, and inherits that.
func (p *Process) Deposit(s State) error {
	m, err := p.manifestOf(s).write()
	if err != nil {
		return err
	}
	defer m.Close()
	files := Files{deposited: {m}}
	maps.Copy(files, s.Files)
	return p.tell(func(c *Conn) error { return c.sendState(State{Files: files}, slices.Collect(maps.Keys(files))) })
}

// Withdraw has the supervisor close what was deposited, and end with this process.
func (p *Process) Withdraw() {
	_ = p.tell(func(c *Conn) error { return c.sendState(State{}, nil) }) // then it has ended
}

// Notify has the supervisor pass a notice to the service manager, which listens to no other process.
func (p *Process) Notify(notice string) error {
	return p.tell(func(c *Conn) error { return c.send(part{Notice: notice}) })
}

// tell returns when the supervisor has acted on what is sent.
func (p *Process) tell(send func(*Conn) error) error {
	if !p.Supervised() {
		return nil
	}
	p.telling.Lock()
	defer p.telling.Unlock()
	c, err := connOf(p.supervisor)
	if err != nil {
		return err
	}
	defer c.Close()
	if err = send(c); err == nil {
		_, err = c.receive(&Outcome{})
	}
	return errs.Wrap(err, "tell the supervisor", "")
}

func connOf(f *os.File) (*Conn, error) {
	c, err := net.FileConn(f)
	socket, _ := c.(*net.UnixConn)
	return &Conn{socket}, err
}
