package s3

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"millrace/block"
	"millrace/client"
	"millrace/gateway/internal/httpd"
	"millrace/internal/errs"
	"millrace/internal/s3call"
	"millrace/internal/ufskind"
)

const (
	// openTries limits the attempts to open an object that is replaced before its first bytes are
	// read.
	openTries = 3
)

// object answers GetObject and HeadObject.
func (s *Server) object(ctx context.Context, c *call) error {
	if id := c.query.Get("versionId"); id != "" && id != nullVersion && c.op == opHeadObject {
		if err := s.askAboutObject(ctx, c, s3call.HeadObject); !errors.Is(err, errNotForwarded) {
			return err
		}
	}
	return s.withObject(ctx, c, func(f opened) error { return s.serve(ctx, c, f) })
}

// withObject answers with the version that the request names, and starts over if that is replaced too soon.
func (s *Server) withObject(ctx context.Context, c *call, answer func(opened) error) (err error) {
	for range openTries {
		var f opened
		if f, err = s.open(ctx, c); err != nil {
			return err
		}
		if err = checkVersion(ctx, f, c.query.Get("versionId")); err == nil {
			err = answer(f)
		}
		err = errors.Join(err, f.Close())
		if !errors.Is(err, errs.Stale) || c.status != 0 {
			return err
		}
	}
	return err
}

// version is what an answer says of an object.
type version struct {
	etag     string // with quotes
	alias    string // the ETag that SDKs show, if that is another
	modified time.Time
	size     int64
}

// versionOf takes the origin's ETag, or that of a native file's upload. Where the under-store has none, the file ID takes its
// place, in the form that clients do not take for an MD5 sum.
func versionOf(e *client.Entry) version {
	if e.Dir { // as its marker, of which clients expect a time
		return version{etag: emptyETag, modified: time.Unix(max(e.MTime.Unix(), 0), 0)}
	}
	v := version{etag: `"` + e.Tag + `"`, modified: e.MTime, size: e.Size}
	if i := e.Inode(); i != nil && i.ETag != "" {
		v.etag, v.alias = `"`+i.ETag+`"`, v.etag
	} else if !isETag(e.Tag) {
		v.etag = `"` + e.FileID.String() + `-1"`
	}
	return v
}

func isETag(tag string) bool {
	for _, c := range []byte(tag) {
		if c <= ' ' || c == '"' || c >= 0x7f {
			return false
		}
	}
	return tag != "" && !strings.HasPrefix(tag, ufskind.WeakTag)
}

// serve answers with an open file.
func (s *Server) serve(ctx context.Context, c *call, f opened) error {
	v := versionOf(f.Entry())
	if outcome, err := checkConditions(c.r.Header, v); err != nil {
		return err
	} else if outcome == notModified {
		c.describe(v)
		c.begin(http.StatusNotModified)
		return nil
	}
	part, err := s.partOfObject(ctx, c, f, v)
	if err != nil {
		return err
	}
	if c.op == opHeadObject || part.length == 0 {
		return c.beginObject(ctx, f, v, part)
	}
	to := httpd.Response{W: c.w, Sent: &c.sent, Begin: func() error { return c.beginObject(ctx, f, v, part) }}
	return s.http.Send(ctx, to, sendable{f}, block.Extent{Offset: part.off, Length: part.length})
}

// beginObject sends the status and the headers of an answer with a part of an object.
func (c *call) beginObject(ctx context.Context, f opened, v version, part part) error {
	if err := c.setMetadata(ctx, f, part.length == v.size); err != nil {
		return err
	}
	h := c.w.Header()
	c.describe(v)
	c.override()
	h["Content-Length"] = []string{strconv.FormatInt(part.length, 10)}
	if part.of > 0 {
		h[headerPartsCount] = []string{strconv.Itoa(part.of)}
	}
	if c.wantsChecksums() {
		c.setHeaders(part.sum.headers())
	}
	status := http.StatusOK
	if part.partial {
		status = http.StatusPartialContent
		h["Content-Range"] = []string{fmt.Sprintf("bytes %d-%d/%d", part.off, part.off+part.length-1, v.size)}
	}
	c.begin(status)
	return nil
}

// describe sets the headers that describe the object's version.
func (c *call) describe(v version) {
	h := c.w.Header()
	h["ETag"] = []string{v.etag}
	h["Accept-Ranges"] = []string{"bytes"}
	if !v.modified.IsZero() {
		h["Last-Modified"] = []string{v.modified.UTC().Format(http.TimeFormat)}
	}
}

// override sets the headers that the request asks for.
func (c *call) override() {
	for name := range c.query {
		if field, ok := strings.CutPrefix(name, "response-"); ok {
			switch field {
			case "content-type", "content-language", "expires", "cache-control", "content-disposition", "content-encoding":
				c.w.Header().Set(field, headerText(c.query.Get(name)))
			}
		}
	}
}
