package fuse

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
// extended attribute names the socket, so a follower needs nothing but the mount point.
// The stream is in gob, which keeps names that are not UTF-8: first a string, empty or
// the reason for a refusal, and then one Event after the other.
const (
	followXattr  = "user.millrace.trace_socket"
	followPrefix = "@millrace-trace-"
)

// Event is a request of the kernel that a mount has answered.
type Event struct {
	Time           time.Time // when it arrived
	Took           time.Duration
	Op             string // one of Operations
	Path           string // in the namespace
	To             string // the new path of a rename
	Offset, Length int64  // the bytes that were read or written
	PID, UID       uint32 // of the calling thread; 0 if the kernel acts by itself
	Errno          string // such as "ENOENT"; empty for success
	Source         string // where the bytes came from, as docs/monitoring.md lists it
	Worker         string // the ID of the worker that answered, if one was asked
	TraceID        string // in OpenTelemetry, if the request was sampled
	// Lost counts the events that were dropped since the last one, because the follower
	// was too slow.
	Lost int64
}

// Follow calls each for every request that the mount at point answers, until ctx ends,
// the mount ends, or each fails. It calls attached once no request can be missed any more.
// Only root and the user of the mount's process may follow it.
func Follow(ctx context.Context, point string, attached func(), each func(*Event) error) error {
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
	n, err := unix.Getxattr(point, followXattr, buf[:])
	switch {
	case errors.Is(err, unix.ENODATA), err == nil && !strings.HasPrefix(string(buf[:n]), followPrefix):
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
