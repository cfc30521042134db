package upgrade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"
)

// filesAtOnce is below the kernel's limit for one message.
const filesAtOnce = 250

// part is a message with some Files of one name. The last one has the State instead, or a refusal.
type part struct {
	Error string `json:"error"`
	Name  string `json:"name"`
	State *State `json:"state"`
}

// Give sends the state to another process, with the Files of those names, and returns nil when that has committed.
// If it does not, this process executes its own binary again.
func (p *Process) Give(ctx context.Context, to *Conn, s State, names ...string) error {
	// After the shutdown its commit has either arrived, or fails.
	timeout := time.AfterFunc(s.Timeout, func() { _, _ = to.socket.CloseRead(), to.socket.CloseWrite() })
	defer timeout.Stop()
	err := to.socket.SetDeadline(time.Time{})
	for _, name := range names {
		for some := range slices.Chunk(s.Files[name], filesAtOnce) {
			err = cmp.Or(err, to.send(part{Name: name}, some...))
		}
	}
	if err == nil {
		err = to.send(part{State: &s})
	}
	if err == nil {
		_, err = to.receive(&Outcome{})
	}
	if err == nil {
		return nil
	}
	return p.revert(ctx, p.manifestOf(s), fmt.Errorf("its process has ended, or was not ready within %v: %w", s.Timeout, err))
}

// Take makes this process the successor of the one that has a data directory.
func (p *Process) Take(ctx context.Context, dir string, format int) error {
	from, err := Dial(dir, os.Geteuid())
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = from.Close() })()
	files := Files{}
	for err = from.send(Request{Format: format}); err == nil; {
		var next part
		var some []*os.File
		some, err = from.receive(&next)
		files[next.Name] = append(files[next.Name], some...)
		if next.Error != "" {
			err = errors.New(next.Error)
		} else if next.State != nil {
			next.State.Files = files
			p.inherited, p.predecessor = &manifest{State: *next.State}, from
			return nil
		}
	}
	files.Close()
	return errors.Join(err, from.Close())
}
