package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/s3call"
	"millrace/internal/sendfile"
)

const (
	// chunk is how much of an object is read, or sent from a local file, at once.
	chunk = 1 << 20
	// lendWorth is the size from which bytes are sent from a local file.
	lendWorth = 64 << 10
	// seekTimeout bounds the search for a local file: a worker that hangs is no reason to
	// wait while others can serve.
	seekTimeout = 100 * time.Millisecond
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
	var err error
	for range openTries {
		var f opened
		if f, err = s.open(ctx, c); err != nil {
			return err
		}
		err = errors.Join(s.serve(ctx, c, f), f.Close())
		if !errors.Is(err, errs.Stale) || c.status != 0 {
			return err
		}
	}
	return err
}

// version is what an answer says of an object.
type version struct {
	etag     string // with quotes
	modified time.Time
	size     int64
}

// versionOf takes the origin's ETag. Where the under-store has none, the file ID takes its
// place, in the form that clients do not take for an MD5 sum.
func versionOf(e *client.Entry) version {
	if e.Dir { // as its marker, of which clients expect a time
		return version{etag: emptyETag, modified: time.Unix(max(e.MTime.Unix(), 0), 0)}
	}
	v := version{etag: `"` + e.Tag + `"`, modified: e.MTime, size: e.Size}
	if !isETag(e.Tag) {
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
	return tag != "" && !strings.HasPrefix(tag, "lm:") // made of the time, see ufs/s3fs/tag.go
}

// serve answers with an open file.
func (s *Server) serve(ctx context.Context, c *call, f opened) error {
	if err := checkVersion(ctx, f, c.query.Get("versionId")); err != nil {
		return err
	}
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
	return s.send(ctx, c, f, v, part)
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

// buffer returns a buffer of one chunk, which the caller puts back into s.chunks.
func (s *Server) buffer() *[]byte {
	if buf, ok := s.chunks.Get().(*[]byte); ok {
		return buf
	}
	return new(make([]byte, chunk))
}

// send sends a part of a file. It reads the first bytes before it sends the headers: if
// they are not cached, their fetch brings the metadata too.
func (s *Server) send(ctx context.Context, c *call, f opened, v version, part part) error {
	buf := s.buffer()
	defer s.chunks.Put(buf)
	mayLend := part.length >= lendWorth && sendfile.Keeps(f.Entry().BlockSize)
	if mayLend {
		soon, cancel := context.WithTimeout(ctx, seekTimeout)
		f.SeekLocal(soon)
		cancel()
	}
	for part.length > 0 {
		p := (*buf)[:min(part.length, chunk)]
		var n int
		var loan Loan
		var err error
		if mayLend && !c.encrypted {
			n, loan, err = f.ReadOrLend(ctx, p, part.off)
		} else {
			n, err = f.ReadAtContext(ctx, p, part.off)
		}
		if err = filled(n, len(p), err); err == nil && c.status == 0 {
			err = c.beginObject(ctx, f, v, part)
		}
		if err != nil {
			if loan != nil {
				loan.Release()
			}
			return err
		}
		if loan != nil {
			err = c.sendLent(ctx, f, loan, p, part.off)
		} else {
			err = c.write(p)
		}
		if err != nil {
			return err
		}
		part.off += int64(len(p))
		part.length -= int64(len(p))
	}
	return nil
}

// filled returns why a read was short, or nil if it was not: any error then only means that the
// file ends there. An error that wraps io.EOF may come from a connection.
func filled(n, want int, err error) error {
	switch {
	case n == want:
		return nil
	case err == nil || err == io.EOF: //nolint:errorlint // see above
		return io.ErrUnexpectedEOF
	default:
		return err
	}
}

func (c *call) write(p []byte) error {
	n, err := c.w.Write(p)
	c.copied += int64(n)
	return err
}

// sendLent sends the len(p) bytes at off of f from loan. If that fails, it reads the rest into p.
func (c *call) sendLent(ctx context.Context, f File, loan Loan, p []byte, off int64) error {
	from := lent{fd: loan.FD(), off: loan.Offset(), left: int64(len(p))}
	to := socketOf(ctx)
	if to != nil {
		to.more = true
	}
	n, err := io.Copy(c.w, &from)
	if to != nil {
		to.more = false
	}
	loan.Release() // what waits in the socket's queue stays as it is, see sendfile.Keeps
	c.lent += n
	if n == int64(len(p)) {
		return nil
	}
	if err != nil && !from.failed {
		return err
	}
	p = p[n:]
	read, err := f.ReadAtContext(ctx, p, off+n)
	if err := filled(read, len(p), err); err != nil {
		return err
	}
	return c.write(p)
}
