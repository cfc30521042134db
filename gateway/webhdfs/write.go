package webhdfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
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

// create answers CREATE. Its first request already refuses what is going to fail, since Hadoop
// reads the answer to the second only when the program closes the file.
func (w writer) create(ctx context.Context, c *call) error {
	overwrite := c.boolean("overwrite", false) || slices.Contains(c.words("createflag"), "OVERWRITE")
	mode, parents := c.permission(fileMode), c.boolean("createparent", true)
	if c.malformed != nil {
		return c.malformed
	}
	dir, err := w.client.Stat(ctx, path.Dir(c.path), client.StatOptions{ConfirmMissing: true})
	if parents && errs.KindOf(err) == errs.NotFound {
		dir, err = makeDirs(ctx, w.client, c, path.Dir(c.path), dirMode)
	}
	switch {
	case err != nil:
		return err
	case !dir.Dir:
		return errs.E(errs.NotDir, "create", c.path, fmt.Errorf("%s is a file", dir.Path))
	case !c.redirected():
		if err := w.checkName(ctx, c.path, dir, overwrite); err != nil {
			return err
		}
		return c.redirect(ctx, c.r.Host, nil)
	}
	f, err := w.client.OpenWriter(ctx, c.path, client.WriteOptions{Exclusive: !overwrite, Attr: newAttr(c, dir, mode)})
	if err != nil {
		return err
	}
	defer f.Abort()
	if err := w.receive(c, f, f.Write); err != nil {
		return err
	}
	c.begin(http.StatusCreated, typeBytes, 0)
	return nil
}

func (w writer) checkName(ctx context.Context, p string, dir *client.Entry, overwrite bool) error {
	switch e, err := w.client.Stat(ctx, p, client.StatOptions{}); {
	case err != nil && !isMissing(err):
		return err
	case err == nil && e.Dir:
		return errs.E(errs.IsDir, "create", p, nil)
	case err == nil && !overwrite:
		return errs.E(errs.Exists, "create", p, nil)
	case !dir.Writable && (err != nil || !e.Writable):
		return errs.E(errs.ReadOnly, "create", p, nil).WithHint("`millrace ufs set` with write=through or write=back makes an under-store writable")
	}
	return nil
}

// receive passes the body of the request to write, and commits the file.
func (w writer) receive(c *call, f *client.Writer, write func([]byte) (int, error)) error {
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
			return c.keepAlive(f.Close)
		}
	}
}

// edit opens the request's file, which must exist, with its bytes.
func (w writer) edit(ctx context.Context, c *call) (*client.Writer, error) {
	f, err := w.client.OpenWriter(ctx, c.path, client.WriteOptions{Keep: true})
	if err == nil && f.Entry() == nil {
		f.Abort()
		err = errs.E(errs.NotFound, "write", c.path, nil)
	}
	return f, asLookup(err)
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
	return c.done(w.receive(c, f, f.Append))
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
	}
	from, err := w.client.OpenEntry(ctx, e)
	if err != nil {
		return "", asLookup(err)
	}
	defer from.Close()
	return e.Tag, transfer.CopyRange(ctx, to, from, 0, from.Size())
}
