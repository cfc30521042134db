package local

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"millrace/client"
	"millrace/client/transfer"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
)

// writeStep is how much of a body is passed on at once.
const writeStep = 1 << 20

// draft is the file that a connection is writing.
type draft struct {
	*client.Writer
	path string
}

// writable returns a path in its clean form, if the caller may change what is there.
func (t *task) writable(n name) (string, error) {
	p, err := n.clean()
	if err != nil {
		return "", err
	}
	return p, t.authorize(access.Change{Path: p})
}

// authorize refuses a change that the caller may not make.
func (t *task) authorize(change access.Change) error {
	s := t.c.s
	if !s.deps.Judge.HasOwnGrants(t.c.uid) {
		if err := t.c.local.Rights().Authorize(change); err != nil {
			return err
		}
	}
	if err := t.who.Authorize(change); err != nil {
		return err
	}
	if s.changer == nil {
		return errs.E(errs.ReadOnly, "write", change.Path, nil)
	}
	return nil
}

// asCaller is like wait, for calls that change something: it names the caller to the masters.
func (t *task) asCaller() context.Context {
	return t.who.Context(t.wait(), access.LocalName(t.c.uid))
}

// create begins the connection's file.
func (t *task) create() error {
	p, err := t.writable(t.q.path)
	if err != nil {
		return err
	}
	if t.c.draft != nil {
		return errs.E(errs.Invalid, "create", p, errors.New("this connection was writing another file"))
	}
	o, err := t.optionsLike(p)
	if err != nil {
		return err
	}
	o.Keep, o.Exclusive, o.IfVersion = t.q.keep, t.q.exclusive, t.q.ifVersion
	w, err := t.c.s.changer.OpenWriter(fairshare.WithUser(t.parent, t.c.user), p, o)
	if err != nil {
		return err
	}
	t.c.draft = &draft{w, p}
	t.c.s.count.openWrites.Inc()
	t.c.a.json = fmt.Appendf(t.c.a.json, `{"size":%d}`, w.Size())
	return nil
}

// optionsLike returns what a new file at p takes from the one that it is a copy of, which the caller must be able to read.
func (t *task) optionsLike(p string) (client.WriteOptions, error) {
	cluster, ok := t.c.s.changer.(sdk)
	if t.q.like.path == "" || !ok {
		return client.WriteOptions{}, nil
	}
	from := t.lookUpAll(1, func(int) *file { return &file{path: t.q.like.path} })[0]
	switch {
	case from.err != nil:
		return client.WriteOptions{}, from.err
	case from.e.Dir || from.e.Tag != string(t.q.like.version):
		return client.WriteOptions{}, errs.E(errs.Stale, "copy", from.e.Path, errors.New("it has another version now"))
	}
	return transfer.OptionsLike(t.wait(), cluster.Client, from.e, p)
}

// onDraft makes an op that works on the connection's file. Each request is authorized anew.
func onDraft(do func(*task, *draft) error) func(*task) error {
	return func(t *task) error {
		d := t.c.draft
		if d == nil {
			return errs.E(errs.Invalid, t.q.op, "", errors.New("this connection is writing no file"))
		}
		t.q.path = name(d.path) // for the audit log, too
		if _, err := t.writable(t.q.path); err != nil {
			return err
		}
		return do(t, d)
	}
}

// writeBody passes the body of the request on, in bounded memory.
func (t *task) writeBody(d *draft) error {
	c, off := t.c, d.Size()
	if t.q.offset != nil {
		off = *t.q.offset
	}
	if off < 0 || off > math.MaxInt64-c.unread {
		return errs.E(errs.Invalid, "write", d.path, fmt.Errorf("offset %d is out of range", off))
	}
	buf := c.s.memory.take(min(c.unread, writeStep))
	defer c.s.memory.give(buf)
	for c.unread > 0 {
		b, err := c.readBody(buf.b)
		if err != nil {
			return err
		}
		if _, err := d.WriteAt(b, off); err != nil {
			return err
		}
		off += int64(len(b))
		c.s.count.written.Add(float64(len(b)))
	}
	return t.done(nil)
}

func (t *task) truncate(d *draft) error {
	if t.q.size == nil || *t.q.size < 0 {
		return errs.E(errs.Invalid, "truncate", d.path, errors.New("want a size of 0 or more"))
	}
	return t.done(d.Truncate(*t.q.size))
}

func (t *task) sync(d *draft) error {
	err := d.Sync()
	return t.describe(d.Entry(), err)
}

func (t *task) commit(d *draft) error {
	defer t.c.dropDraft()
	err := d.Close()
	return t.describe(d.Entry(), err)
}

func (t *task) discard() error {
	t.c.dropDraft()
	return t.done(nil)
}

// dropDraft discards what is not committed of the connection's file, if it has one.
func (c *conn) dropDraft() {
	if c.draft != nil {
		c.draft.Abort()
		c.draft = nil
		c.s.count.openWrites.Dec()
	}
}

// readBody reads the next bytes of the request's body into buf.
func (c *conn) readBody(buf []byte) ([]byte, error) {
	b := buf[:min(int64(len(buf)), c.unread)]
	_ = c.nc.SetReadDeadline(time.Now().Add(frameTimeout)) // if this fails, so does the read
	if _, err := io.ReadFull(c.in, b); err != nil || c.nc.SetReadDeadline(time.Time{}) != nil {
		return nil, errDisconnected
	}
	c.unread -= int64(len(b))
	return b, nil
}

// skipBody discards the rest of a failed request's body, and reports whether all of it arrived.
func (c *conn) skipBody() bool {
	if c.unread == 0 {
		return true
	}
	buf := c.s.memory.take(connMemory)
	defer c.s.memory.give(buf)
	for c.unread > 0 {
		if _, err := c.readBody(buf.b); err != nil {
			return false
		}
	}
	return true
}
