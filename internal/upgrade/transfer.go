package upgrade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"millrace/internal/protocol"
)

// filesAtOnce is below the kernel's limit for one message.
const filesAtOnce = 250

// part is a message with some Files of one name. The last one has the State instead, or a refusal.
type part struct {
	Error string `json:"error"`
	Name  string `json:"name"`
	State *State `json:"state"`
	// Notice is for the service manager, and comes alone.
	Notice string `json:"notice"`
}

// sendState sends the Files of those names with it.
func (c *Conn) sendState(s State, names []string) error {
	for _, name := range names {
		for some := range slices.Chunk(s.Files[name], filesAtOnce) {
			if err := c.send(part{Name: name}, some...); err != nil {
				return err
			}
		}
	}
	return c.send(part{State: &s})
}

// receiveState returns the last part, which has a State unless it is a Notice.
func (c *Conn) receiveState() (part, error) {
	for files := (Files{}); ; {
		var next part
		some, err := c.receive(&next)
		if len(some) > 0 {
			files[next.Name] = append(files[next.Name], some...)
		}
		switch {
		case err != nil || next.Error != "":
			files.Close()
			return next, cmp.Or(err, errors.New(next.Error))
		case next.State != nil:
			next.State.Files = files
			return next, nil
		case next.Notice != "":
			return next, nil
		}
	}
}

// Give sends the state to another process, with the Files of those names, and returns nil when that has committed.
// If it does not, this process executes its own binary again.
func (p *Process) Give(ctx context.Context, to *Conn, s State, names ...string) error {
	// After the shutdown its commit has either arrived, or fails.
	timeout := time.AfterFunc(s.Timeout, func() { _, _ = to.socket.CloseRead(), to.socket.CloseWrite() })
	defer timeout.Stop()
	p.Withdraw() // or a crash would leave two processes with the state
	err := cmp.Or(to.socket.SetDeadline(time.Time{}), to.sendState(s, names))
	if err == nil {
		_, err = to.receive(&Outcome{})
	}
	if err == nil {
		return nil
	}
	return p.revert(ctx, p.manifestOf(s), fmt.Errorf("its process has ended, or was not ready within %v: %w", s.Timeout, err))
}

// Take makes this process the successor of the one that has a data directory.
func (p *Process) Take(ctx context.Context, dir string) error {
	from, err := Dial(dir, os.Geteuid())
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = from.Close() })()
	var last part
	if err = from.send(Request{Protocol: protocol.Number}); err == nil {
		last, err = from.receiveState()
	}
	if err != nil {
		return errors.Join(err, from.Close())
	}
	p.inherited, p.predecessor = &manifest{State: *last.State}, from
	return nil
}
