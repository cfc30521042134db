package daemon

import (
	"context"
	"errors"
	"net"
	"time"

	"millrace/internal/errs"
)

// State is what a service manager is told, as sd_notify(3) has it.
type State string

// The states of a service.
const (
	Ready    State = "READY=1"
	Stopping State = "STOPPING=1"
	// Busy extends the timeout of a start or a stop to a minute from now.
	Busy State = "EXTEND_TIMEOUT_USEC=60000000"
)

// Manager is the datagram socket at which the service manager listens, of
// systemd the variable NOTIFY_SOCKET. Empty: there is none.
type Manager string

// Tell tells the manager, if there is one. It does not wait for long.
func (m Manager) Tell(ctx context.Context, s State) error {
	if m == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var d net.Dialer
	c, err := d.DialContext(ctx, "unixgram", string(m))
	if err != nil {
		return errs.Wrap(err, "tell the service manager at", string(m))
	}
	deadline, _ := ctx.Deadline()
	err = c.SetWriteDeadline(deadline)
	if err == nil {
		_, err = c.Write([]byte(s))
	}
	return errs.Wrap(errors.Join(err, c.Close()), "tell the service manager at", string(m))
}
