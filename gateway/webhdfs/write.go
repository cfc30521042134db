package webhdfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"millrace/client"
	"millrace/client/transfer"
	"millrace/gateway/internal/httpd"
	"millrace/internal/access"
	"millrace/internal/errs"
)

// writer answers the operations that change a file's bytes. Each is one commit.
type writer struct {
	client *client.Client
	http   *httpd.Server
}

// receive passes the body of the request to write, and then calls commit.
func (w writer) receive(c *call, write func([]byte) (int, error), commit func() error) error {
	buf := w.http.Buffer()
	defer w.http.Reuse(buf)
	for body, filled := w.http.Body(c.w, c.r), 0; ; {
		n, err := body.Read((*buf)[filled:])
		c.received, filled = c.received+int64(n), filled+n
		ended := errors.Is(err, io.EOF)
		if err != nil && !ended {
			return errs.E(errs.Canceled, "receive", c.path, err)
		}
		if filled == len(*buf) || ended && filled > 0 {
			if _, err := write((*buf)[:filled]); err != nil {
				return err
			}
			filled = 0
		}
		if ended {
			return c.keepAlive(commit)
		}
	}
}

// edit opens the request's file, which must exist, with its bytes.
func (w writer) edit(ctx context.Context, c *call) (*client.Writer, error) {
	f, err := w.client.OpenWriter(ctx, c.path, client.WriteOptions{Keep: true})
	switch {
	case err != nil:
		return nil, asLookup(err)
	case f.Entry() == nil:
		err = errs.E(errs.NotFound, "write", c.path, nil)
	case f.Entry().Provisional():
		err = beingCreated(c.path)
	default:
		return f, nil
	}
	f.Abort()
	return nil, err
}

// append answers APPEND.
func (w writer) append(ctx context.Context, c *call) error {
	f, err := w.edit(ctx, c)
	if err != nil {
		return err
	}
	defer f.Abort()
	if !c.redirected() {
		return c.redirect(ctx, c.r.Host, nil)
	}
	return c.done(w.receive(c, f.Append, f.Close))
}

// truncate answers TRUNCATE. True says that the file needs no recovery.
func (w writer) truncate(ctx context.Context, c *call) error {
	length := c.number("newlength", -1)
	if length < 0 {
		c.reject("newlength")
	}
	if c.malformed != nil {
		return c.malformed
	}
	f, err := w.edit(ctx, c)
	if err != nil {
		return err
	}
	defer f.Abort()
	if length > f.Size() {
		return errs.E(errs.Invalid, "truncate", c.path, fmt.Errorf("it has %d bytes, which is less than %d", f.Size(), length))
	}
	if err := f.Truncate(length); err != nil {
		return err
	}
	if err := c.keepAlive(f.Close); err != nil {
		return err
	}
	return c.reply("boolean", true)
}

// concat answers CONCAT. It copies the sources to the end of the file, and then removes the versions
// that it has copied.
func (w writer) concat(ctx context.Context, c *call) error {
	var sources []string
	for p := range strings.SplitSeq(c.query.Get("sources"), ",") {
		if p = c.absolute("sources", p); p == c.path || slices.Contains(sources, p) {
			c.reject("sources")
		}
		if err := cmp.Or(c.malformed, c.who.check(access.Write, p)); err != nil {
			return err
		}
		sources = append(sources, p)
	}
	f, err := w.edit(ctx, c)
	if err != nil {
		return err
	}
	defer f.Abort()
	return c.done(c.keepAlive(func() error {
		versions := make([]string, len(sources))
		for i, p := range sources {
			if versions[i], err = w.copyInto(ctx, f, p); err != nil {
				return err
			}
		}
		if err := f.Close(); err != nil {
			return err
		}
		ctx := context.WithoutCancel(ctx) // a repetition would copy the rest twice
		for i, p := range sources {
			if err := w.client.Remove(ctx, p, client.RemoveOptions{IfVersion: versions[i]}); err != nil {
				return thrown{fmt.Errorf("%s has the bytes of all sources, but not all of these are removed: %w", c.path, err), ioException()}
			}
		}
		return nil
	}))
}

// copyInto appends a file that can be removed afterwards, and returns its version.
func (w writer) copyInto(ctx context.Context, to *client.Writer, p string) (version string, _ error) {
	e, err := w.client.Stat(ctx, p, client.StatOptions{WithTicket: true, Fresh: true})
	if err != nil {
		return "", asLookup(err)
	}
	if !e.Writable {
		return "", errs.E(errs.ReadOnly, "concatenate", p, nil)
	} else if e.CheckComplete() != nil {
		return "", beingCreated(p)
	}
	from, err := w.client.OpenEntry(ctx, e)
	if err != nil {
		return "", asLookup(err)
	}
	defer from.Close()
	return e.Tag, transfer.CopyRange(ctx, to, from, 0, from.Size())
}
