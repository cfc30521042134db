package local

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"millrace/gateway/judge"
	"millrace/internal/access"
	"millrace/internal/errs"
)

// errDisconnected means that no answer can be sent.
var errDisconnected = errors.New("the client has disconnected")

// task does one request.
type task struct {
	c       *conn
	q       *request
	parent  context.Context //nolint:containedctx // wait derives the request's context from it
	passFDs bool            // descriptors may be in the answer

	who      judge.Caller
	bound    mountTable // once a ticket has needed it
	boundErr error

	ctx  context.Context //nolint:containedctx // of the request, once it is needed
	stop func()
}

// operation is the handler of an op.
type operation struct {
	do func(*task) error
	// open means that the op needs no authorization, and therefore no master.
	open    bool
	audited bool // also when it is allowed
	// drafts means that a failure discards the connection's file, which would be incomplete.
	drafts bool
}

// operations returns all ops. A test checks them against a table of who may use them.
func operations() map[string]operation {
	return map[string]operation{
		"hello":        {do: (*task).hello, open: true},
		"stat":         {do: (*task).stat},
		"metadata":     {do: (*task).metadata},
		"list":         {do: (*task).list},
		"expire":       {do: (*task).expire},
		"open":         {do: (*task).open},
		"read":         {do: (*task).read},
		"prefetch":     {do: (*task).prefetch},
		"load":         {do: (*task).load, audited: true},
		"job":          {do: (*task).job},
		"cancel":       {do: (*task).cancel, audited: true},
		"mounts":       {do: (*task).mounts},
		"watch":        {do: (*task).watch, open: true},
		"create":       {do: (*task).create, drafts: true},
		"write":        {do: onDraft((*task).writeBody), drafts: true},
		"truncate":     {do: onDraft((*task).truncate), drafts: true},
		"sync":         {do: onDraft((*task).sync), drafts: true},
		"commit":       {do: onDraft((*task).commit), drafts: true},
		"discard":      {do: (*task).discard, open: true},
		"remove":       {do: (*task).remove},
		"remove_files": {do: (*task).removeFiles},
		"rename":       {do: (*task).rename},
		"move":         {do: (*task).move},
		"mkdir":        {do: (*task).mkdir},

		"flush":           {do: onPending(access.Read, (*task).flush)},
		"pending":         {do: onPending(access.Read, (*task).pending)},
		"discard_pending": {do: onPending(access.Write, (*task).discardPending), audited: true},
	}
}

// run appends the answer.
func (t *task) run() error {
	op, known := t.c.s.ops[t.q.op]
	if !known {
		t.c.s.count.requests.WithLabelValues("unknown").Inc()
		return errs.E(errs.Unsupported, "answer", "", fmt.Errorf("this version does not know the op %q", t.q.op))
	}
	t.c.s.count.requests.WithLabelValues(t.q.op).Inc()
	if err := t.c.s.deps.Judge.AdmitUser(t.c.local); err != nil {
		return err
	}
	if op.open {
		return op.do(t)
	}
	err := t.authorized(op)
	if err != nil && op.drafts {
		t.c.dropDraft()
	}
	return err
}

// wait returns the request's context, which ends when the client disconnects. It is created on
// first use, so a request that never blocks avoids watching the connection.
func (t *task) wait() context.Context {
	if t.ctx == nil {
		var cancel context.CancelFunc
		t.ctx, cancel = context.WithCancel(t.parent)
		left := t.c.watch(cancel, t.q.op == "watch")
		t.stop = func() {
			left()
			cancel()
		}
	}
	return t.ctx
}

// end ends what wait began.
func (t *task) end() {
	if t.stop != nil {
		t.stop()
		t.ctx, t.stop = nil, nil
	}
}

// watch calls gone when the client closes the connection or its writing side. With silent, it
// also does so when the client sends anything. stop ends the watch and waits for it.
func (c *conn) watch(gone func(), silent bool) (stop func()) {
	socket, ok := c.nc.(*net.UnixConn)
	if !ok || c.in.Buffered() > 0 {
		if silent {
			gone()
		}
		return func() {}
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return func() {}
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		var b [1]byte
		left := false
		err := raw.Read(func(fd uintptr) bool {
			n, _, err := unix.Recvfrom(int(fd), b[:], unix.MSG_PEEK|unix.MSG_DONTWAIT)
			if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EINTR) {
				return false
			}
			left = n <= 0 || silent
			return true
		})
		if left || err != nil && !isTimeout(err) {
			gone()
		}
	}()
	return func() {
		_ = c.nc.SetReadDeadline(time.Unix(1, 0)) // ends raw.Read
		<-done
		_ = c.nc.SetReadDeadline(time.Time{}) // if this fails, so does the next read
	}
}
