package blockio

import (
	"errors"
	"fmt"
	"math"
	"net"
	"os"

	"golang.org/x/sys/unix"

	"millrace/internal/errs"
)

// canSendDescriptors reports whether the peer can be given descriptors: it is
// on the same host, behind a Unix socket.
func (w *frameWriter) canSendDescriptors() bool {
	_, local := w.conn.(*net.UnixConn)
	return local && w.raw != nil
}

// handOut asks the File for the descriptor that an FD wants.
func (r *request) handOut() (f *os.File, base, length int64, mark uint64, err error) {
	if r.head.Flags&flagInPlace != 0 {
		if p, ok := r.handle.file.(InPlace); ok {
			return p.PartialDescriptor(r.ctx)
		}
	} else if d, ok := r.handle.file.(Descriptors); ok {
		o := DescriptorOptions{Priority: r.head.Priority, Optional: r.head.Flags&flagOptional != 0}
		o.Fill = r.head.Flags&flagFill != 0 && len(r.tickets) < 2
		f, base, length, err = d.Descriptor(r.ctx, o)
		return f, base, length, 0, err
	}
	return nil, 0, 0, 0, errs.E(errs.Unsupported, "pass a descriptor", "", errors.New("this server's files have none"))
}

// descriptor asks the File for its descriptor, puts that behind those that are to
// be passed, and returns where in it the bytes are.
func (r *request) descriptor() (descriptorPayload, error) {
	f, base, length, mark, err := r.handOut()
	switch {
	case err != nil:
	case f == nil || base < 0 || (mark == 0) == (r.head.Flags&flagInPlace != 0) || length != r.handle.geometry.Length || base > math.MaxInt64-length:
		err = errs.E(errs.Internal, "pass a descriptor", "",
			fmt.Errorf("the handler gave %d bytes at %d for a file of %d", length, base, r.handle.geometry.Length))
	case r.ctx.Err() != nil:
		err = errs.Wrap(r.ctx.Err(), "pass a descriptor", "")
	default:
		r.fds = append(r.fds, f)
		return descriptorPayload{Base: uint64(base), Length: uint64(length), Mark: mark}, nil
	}
	if f != nil {
		_ = f.Close() // was only opened
	}
	return descriptorPayload{}, err
}

// answerFDs answers with one DATA frame, which the descriptors go with, and END.
// An error of a descriptor, as opposed to one of the connection, comes before
// anything was sent: it is to be the answer.
func (r *request) answerFDs() error {
	data, end := r.dataHeader(), r.endHeader()
	data.Length = uint32(len(r.passed))
	end.Op, end.Length = opEnd, endFixed
	frames := make([]byte, 0, 2*headerSize+len(r.passed)+endFixed)
	frames = append(appendHeader(frames, &data), r.passed...)
	frames = appendEnd(appendHeader(frames, &end), &endPayload{})
	if err := r.conn.out.withDescriptors(r.head.Priority, frames, r.fds); err != nil {
		return err
	}
	r.conn.srv.metrics.ended(&r.head, false, 0)
	return nil
}

// rightsTo returns the control message that passes the files' descriptors; nil
// if there are none.
func rightsTo(fds []*os.File) ([]byte, error) {
	if len(fds) == 0 {
		return nil, nil
	}
	numbers := make([]int, 0, len(fds))
	for _, f := range fds {
		raw, err := f.SyscallConn() // leaves the descriptor's mode alone, unlike Fd
		if err == nil {
			err = raw.Control(func(fd uintptr) { numbers = append(numbers, int(fd)) }) // nobody closes it before it was sent
		}
		if err != nil {
			return nil, errs.E(errs.Internal, "pass a descriptor", "", err)
		}
	}
	return unix.UnixRights(numbers...), nil
}

// withDescriptors sends frames and, with the first byte, descriptors. An error
// of a descriptor, as opposed to one of the connection, comes before anything
// was sent; that of the connection is kept for whoever asks next.
func (w *frameWriter) withDescriptors(p Priority, frames []byte, fds []*os.File) error {
	rights, err := rightsTo(fds)
	if err != nil {
		return err
	}
	w.lock(p)
	defer w.unlock()
	if len(w.buf) > 0 { // the descriptors belong to the first byte that is sent
		_ = w.flush() // kept in w.err
	}
	if w.err != nil {
		return nil
	}
	w.extendDeadline()
	var sent int64
	var failed error
	sendErr := w.raw.Write(func(socket uintptr) bool {
		for len(frames) > 0 {
			n, err := unix.SendmsgN(int(socket), frames, rights, nil, unix.MSG_NOSIGNAL)
			switch {
			case errors.Is(err, unix.EINTR):
				continue
			case errors.Is(err, unix.EAGAIN):
				return false
			case err != nil:
				failed = err
				return true
			}
			frames, rights = frames[n:], nil
			sent += int64(n)
		}
		return true
	})
	w.sent(sent)
	switch {
	case sendErr != nil: // the deadline, or the connection was closed
		_ = w.fail(sendErr) // kept in w.err
	case failed == nil:
	case sent > 0 || isSocketError(failed):
		_ = w.fail(failed) // kept in w.err
	case errors.Is(failed, unix.ETOOMANYREFS):
		return errs.E(errs.Throttled, "pass a descriptor", "", failed)
	default:
		return errs.E(errs.Unavailable, "pass a descriptor", "", failed)
	}
	return nil
}

// isSocketError reports whether err means that the connection is over.
func isSocketError(err error) bool {
	return errors.Is(err, unix.EPIPE) || errors.Is(err, unix.ECONNRESET) || errors.Is(err, unix.ENOTCONN)
}
