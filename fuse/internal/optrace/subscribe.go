package optrace

import (
	"context"
	"encoding/gob"
	"errors"
	"io"
	"net"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
)

// A mount sends its events on an abstract Unix socket, which leaves no file behind. An
// extended attribute names the socket, so a subscriber needs nothing but the mount point.
// The stream is in gob, which keeps names that are not UTF-8: first a string, empty or
// the reason for a refusal, and then one Event after the other.
const (
	socketXattr  = "user.millrace.trace_socket"
	socketPrefix = "@millrace-trace-"
)

// Event is an answered request. fuse.Event has the same fields, and documents them.
type Event struct {
	Time           time.Time
	Took           time.Duration
	Op, Path, To   string
	Offset, Length int64
	PID, UID       uint32
	Errno          string
	Source, Worker string
	TraceID        string
	Lost           int64
}

// Subscribe calls each with the events of the mount at point, as fuse.Follow describes.
func Subscribe(ctx context.Context, point string, attached func(), each func(*Event) error) error {
	conn, err := dialEvents(ctx, point)
	if err != nil {
		return errs.Wrap(err, "trace", point)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	stream := gob.NewDecoder(conn)
	var refusal string
	if err := stream.Decode(&refusal); err != nil {
		return errs.Wrap(err, "trace", point)
	}
	if refusal != "" {
		return errs.E(errs.Permission, "trace", point, errors.New(refusal))
	}
	attached()
	for {
		var e Event
		err := stream.Decode(&e)
		switch {
		case ctx.Err() != nil, errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return nil
		case err != nil:
			return errs.Wrap(err, "trace", point)
		}
		if err := each(&e); err != nil {
			return err
		}
	}
}

func dialEvents(ctx context.Context, point string) (net.Conn, error) {
	var buf [128]byte
	n, err := unix.Getxattr(point, socketXattr, buf[:])
	switch {
	case errors.Is(err, unix.ENODATA), err == nil && !strings.HasPrefix(string(buf[:n]), socketPrefix):
		return nil, errs.E(errs.Unsupported, "", "", errors.New("this mount cannot be traced")).
			WithHint("if an older version runs it, mount it again; otherwise its log has the reason")
	case errors.Is(err, unix.EACCES):
		return nil, errs.E(errs.Permission, "", "", err).WithHint("run this as the user who mounted it")
	case err != nil:
		return nil, err
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", string(buf[:n]))
	if err != nil {
		return nil, errs.E(errs.Unavailable, "", "", err).WithHint("run this in the container or network namespace of the mount's process")
	}
	return conn, nil
}
