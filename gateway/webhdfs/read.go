package webhdfs

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"millrace/block"
	"millrace/client"
	"millrace/gateway/internal/httpd"
	"millrace/gateway/lookahead"
	"millrace/internal/errs"
)

const (
	// paramVersion is in the URL of the second request. Hadoop uses that URL again after each seek.
	paramVersion = "version"
	// redirectTimeout bounds what the first request does for the second, which also works without it.
	redirectTimeout = 2 * time.Second
)

// reader answers the operations that read a file's bytes.
type reader struct {
	client *client.Client
	http   *httpd.Server
	places *locality
	ahead  *lookahead.Lister
}

// open answers OPEN.
func (r reader) open(ctx context.Context, c *call) error {
	offset, length := c.number("offset", 0), c.number("length", -1)
	if c.malformed != nil {
		return c.malformed
	}
	return r.withFile(ctx, c, func(f *client.File) error {
		if offset > f.Size() {
			return thrown{errs.Errorf(errs.Invalid, "offset %d is past the end of %s, which has %d bytes", offset, c.path, f.Size()), exception{"java.io.EOFException", http.StatusForbidden}}
		}
		part := block.Extent{Offset: offset, Length: f.Size() - offset}
		if length >= 0 {
			part.Length = min(part.Length, length)
		}
		if !c.redirected() {
			return r.redirect(ctx, c, f, part)
		}
		begin := func() error {
			c.begin(http.StatusOK, typeBytes, part.Length)
			return nil
		}
		if part.IsEmpty() {
			return begin()
		}
		return r.http.Send(ctx, httpd.Response{W: c.w, Begin: begin, Sent: &c.sent}, httpd.SDKFile{File: f}, part)
	})
}

// redirect names the version that all further reads get. Unless another host has it cached, it first
// reads a byte, since only a read finds out that the under-store has another version by now.
func (r reader) redirect(ctx context.Context, c *call, f *client.File, part block.Extent) error {
	soon, cancel := context.WithTimeout(ctx, redirectTimeout)
	defer cancel()
	gateway := r.places.gatewayFor(soon, c, part)
	if gateway == c.r.Host && !part.IsEmpty() {
		// Other errors are left to the second request, which may want other bytes.
		if _, err := f.ReadAtContext(soon, make([]byte, 1), part.Offset); errors.Is(err, errs.Stale) {
			return err
		}
	}
	return c.redirect(ctx, gateway, url.Values{paramVersion: {versionOf(f.Entry())}})
}

// withFile calls use with the request's file, in the version that the request names, if any.
//
// If that is gone, the exception is unchecked. After an IOException Hadoop's client would silently
// open the file again, and go on in the middle of another version.
func (r reader) withFile(ctx context.Context, c *call, use func(*client.File) error) error {
	version := c.query.Get(paramVersion)
	try := func(f *client.File, err error) error {
		if err != nil {
			return asLookup(err)
		}
		defer f.Close()
		if !isOf(f.Entry(), version) {
			return errs.Stale
		}
		return use(f)
	}
	if !c.redirected() && !lookahead.Serves(r.client.Known(c.path), c.who.account) {
		r.ahead.AskedFor(c.who.account, c.path)
	}
	err := try(r.client.Open(ctx, c.path))
	if stale := errors.Is(err, errs.Stale); c.status == 0 && (stale || isMissing(err)) { // the cached entry may be old
		err = try(r.openAnew(ctx, c.path, client.StatOptions{ConfirmMissing: true, Fresh: stale || version != ""}))
	}
	if errors.Is(err, errs.Stale) && version != "" {
		return thrown{errs.E(errs.Stale, "read", c.path, errors.New("it was changed after it was opened")).WithHint("open it again"), unsupported()}
	}
	return err
}

func (r reader) openAnew(ctx context.Context, p string, o client.StatOptions) (*client.File, error) {
	o.WithTicket = true
	e, err := r.client.Stat(ctx, p, o)
	if err != nil {
		return nil, err
	}
	r.client.Remember([]*client.Entry{e})
	return r.client.OpenEntry(ctx, e)
}

// versionOf names the bytes of a file: by its ID, and in a tree also by its inode and commit.
func versionOf(e *client.Entry) string {
	if n := e.Inode(); n != nil {
		return fmt.Sprintf("%s.%d.%d", e.FileID, n.Number, n.Version)
	}
	return e.FileID.String()
}

// isOf reports whether a file has the bytes of a version. A file of a tree may have been appended
// to since, as in HDFS.
func isOf(e *client.Entry, version string) bool {
	id, inTree, _ := strings.Cut(version, ".")
	if version == "" || id == e.FileID.String() {
		return true
	}
	var old client.Inode
	_, err := fmt.Sscanf(inTree, "%d.%d", &old.Number, &old.Version)
	return err == nil && e.Inode() != nil && e.Inode().Number == old.Number && e.Inode().Continues(&old)
}
