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
	if c.query.Has("versionId") {
		return noVersions()
	}
	var err error
	for range openTries {
		var f File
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

// open opens the file that the request names.
func (s *Server) open(ctx context.Context, c *call) (File, error) {
	for tries := 1; ; tries++ {
		b, err := s.buckets.find(ctx, &c.who, c.bucket, c.key)
		if err != nil {
			return nil, err
		}
		if name, isMarker := strings.CutSuffix(c.key, "/"); isMarker && b.writable && isPath(name) {
			return s.openMarker(ctx, c, b)
		}
		p, err := b.fileFor(&c.who, c.key)
		if err != nil {
			return nil, err
		}
		known := s.client.Known(p) != nil
		f, err := s.openFile(ctx, p, c.op == opCopyObject && b.writable)
		if err == nil {
			if b.holds(f.Entry()) {
				s.lookAhead(c.op, p, known)
				return f, nil
			}
			err = errors.Join(moved(p), f.Close())
		}
		// The under-store may be bound elsewhere, or not any more.
		missing := isMissing(err)
		if !missing && !errors.Is(err, errMoved) {
			return nil, err
		}
		same, tableErr := s.buckets.stillBound(ctx, &c.who, c.bucket, c.key, b)
		switch {
		case tableErr != nil:
			return nil, tableErr
		case missing && same:
			return nil, noSuchKey(c.key)
		case same || tries == 2:
			return nil, err
		}
	}
}

// lookAhead records that a file was opened. known means that its entry was cached.
func (s *Server) lookAhead(op operation, p string, known bool) {
	if !known {
		s.ahead.Asked(p)
	}
	if op == opGetObject {
		s.ahead.reads(p)
	}
}

// isMissing reports whether err says that there is no such file, or no such directory.
func isMissing(err error) bool {
	kind := errs.KindOf(err)
	return kind == errs.NotFound || kind == errs.IsDir || kind == errs.NotDir
}

// withoutPath is the answer for a key that cannot be a file. A key with a trailing slash is a
// directory marker, which clients can do without.
func withoutPath(key string) error {
	if isPath(strings.TrimSuffix(key, "/")) {
		return noSuchKey(key)
	}
	return denied(`Millrace shows no keys with an empty component, ".", ".." or NUL. Read this one without AWS_ENDPOINT_URL_S3.`)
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
func (s *Server) serve(ctx context.Context, c *call, f File) error {
	v := versionOf(f.Entry())
	if outcome, err := checkConditions(c.r.Header, v); err != nil {
		return err
	} else if outcome == notModified {
		c.describe(v)
		c.begin(http.StatusNotModified)
		return nil
	}
	part, err := choosePart(c, v)
	if err != nil {
		return err
	}
	h := c.w.Header()
	c.describe(v)
	h["Content-Type"] = []string{"binary/octet-stream"} // the cache does not know it; this is S3's default
	c.override()
	h["Content-Length"] = []string{strconv.FormatInt(part.length, 10)}
	status := http.StatusOK
	if part.partial {
		status = http.StatusPartialContent
		h["Content-Range"] = []string{fmt.Sprintf("bytes %d-%d/%d", part.off, part.off+part.length-1, v.size)}
	}
	if c.op == opHeadObject || part.length == 0 {
		c.begin(status)
		return nil
	}
	return s.send(ctx, c, f, part, status)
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

// send sends a part of a file. It reads the first bytes before it sends the headers.
func (s *Server) send(ctx context.Context, c *call, f File, part part, status int) error {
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
		if err := filled(n, len(p), err); err != nil {
			if loan != nil {
				loan.Release()
			}
			return err
		}
		if c.status == 0 {
			c.begin(status)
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
