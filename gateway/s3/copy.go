package s3

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"millrace/client"
	"millrace/internal/errs"
)

const headerSource = "X-Amz-Copy-Source"

// copyObject answers CopyObject. The bytes are read through the cache and written again, so
// the two objects may be in different under-stores.
func (s *Server) copyObject(ctx context.Context, c *call) error {
	at, err := s.placeOf(ctx, c, c.key)
	if err != nil {
		return err
	}
	o, err := s.writeConditions(ctx, c, at)
	if err != nil {
		return err
	}
	switch c.r.Header.Get("X-Amz-Metadata-Directive") {
	case "", "COPY":
	case "REPLACE":
		if o.Headers, err = keptHeaders(c.r.Header); err != nil {
			return err
		}
	default:
		return invalid(codeInvalidArg, "Unknown metadata directive.")
	}
	wanted, err := parseChecksum(c.r.Header.Get(headerAlgorithm))
	if err != nil {
		return err
	}
	return s.copyFrom(ctx, c, "CopyObjectResult", func(f File) ([]detail, error) {
		if f.Entry().Path == at.path && o.Headers == nil {
			return nil, invalid(codeInvalidRequest, "This copy request is illegal because it is trying to copy an object to itself "+
				"without changing the object's metadata, storage class, website redirect location or encryption attributes.")
		}
		if f.Entry().Path == at.path && o.IfVersion == "" {
			o.IfVersion = f.Entry().Tag // cached bytes must not replace newer ones
		}
		p := payloadIn(ctx, f, part{length: f.Entry().Size})
		p.sum.algorithm = wanted
		v, err := s.store(ctx, at, p, o)
		return []detail{{"ETag", v.etag}, timed("LastModified", v.modified), p.sum.detail()}, err
	})
}

// copyPart answers UploadPartCopy.
func (s *Server) copyPart(ctx context.Context, c *call) error {
	u, number, err := s.partOf(ctx, c)
	if err != nil {
		return err
	}
	return s.copyFrom(ctx, c, "CopyPartResult", func(f File) ([]detail, error) {
		wanted, err := sourceRange(c.r.Header.Get(headerSource+"-Range"), f.Entry().Size)
		if err != nil {
			return nil, err
		}
		p, err := s.storePart(u, number, payloadIn(ctx, f, wanted))
		return []detail{{"ETag", p.etag}, timed("LastModified", p.at), p.sum.detail()}, err
	})
}

// copyFrom opens the source of a copy and answers with the result of do. If the source is
// replaced meanwhile, do is called again.
func (s *Server) copyFrom(ctx context.Context, c *call, root string, do func(File) ([]detail, error)) error {
	name, query, _ := strings.Cut(c.r.Header.Get(headerSource), "?versionId=")
	if query != "" && query != "null" {
		return noVersions()
	}
	name, err := url.QueryUnescape(name)
	source := &call{target: target{op: opCopyObject}, who: c.who}
	if source.bucket, source.key, _ = strings.Cut(strings.TrimPrefix(name, "/"), "/"); err != nil || source.key == "" {
		return invalid(codeInvalidArg, "x-amz-copy-source must be BUCKET/KEY, encoded as in a URL.")
	}
	conditions := http.Header{}
	for _, name := range []string{"If-Match", "If-None-Match", "If-Modified-Since", "If-Unmodified-Since"} {
		conditions.Set(name, c.r.Header.Get(headerSource+"-"+name))
	}
	once := func() ([]detail, error) {
		f, err := s.open(ctx, source)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		if outcome, err := checkConditions(conditions, versionOf(f.Entry())); err != nil {
			return nil, err
		} else if outcome == notModified {
			return nil, preconditionFailed("x-amz-copy-source-If-None-Match or -If-Modified-Since")
		}
		return do(f)
	}
	return c.answerSlowly(s.heartbeat(), func() ([]byte, error) {
		for tries := 1; ; tries++ {
			if fields, err := once(); !errors.Is(err, errs.Stale) || tries == openTries {
				return result(root, fields...), err
			}
		}
	})
}

// openFile opens a file. fresh is for the source of a copy that may be half of a move: the
// delete that follows takes whatever the under-store has, so no older version may be copied.
func (s *Server) openFile(ctx context.Context, p string, fresh bool) (File, error) {
	if fresh {
		e, err := s.client.Stat(ctx, p, client.StatOptions{WithTicket: true, Fresh: true})
		if err != nil {
			return nil, err
		}
		s.client.Remember([]*client.Entry{e})
	}
	return s.client.Open(ctx, p)
}

// sourceRange reads "bytes=FIRST-LAST", which must lie within the source. Empty means all of it.
func sourceRange(header string, size int64) (part, error) {
	if header == "" {
		return part{length: size}, nil
	}
	spec, isBytes := strings.CutPrefix(header, "bytes=")
	from, to, _ := strings.Cut(spec, "-")
	first, hasFirst := parseNumber(from)
	last, hasLast := parseNumber(to)
	switch {
	case !isBytes || !hasFirst || !hasLast || last < first:
		return part{}, invalid(codeInvalidArg, "The x-amz-copy-source-range value must be of the form bytes=first-last "+
			"where first and last are the zero-based offsets of the first and last bytes to copy")
	case last >= size:
		return part{}, invalid(codeInvalidArg, "Range specified is not valid for source object of size: "+strconv.FormatInt(size, 10))
	}
	return part{off: first, length: last - first + 1}, nil
}

type readerAt func(p []byte, off int64) (int, error)

func (r readerAt) ReadAt(p []byte, off int64) (int, error) { return r(p, off) }

// payloadIn returns a part of a file as a payload.
func payloadIn(ctx context.Context, f File, which part) *payload {
	read := readerAt(func(p []byte, off int64) (int, error) { return f.ReadAtContext(ctx, p, off) })
	return &payload{from: io.NewSectionReader(read, which.off, which.length), size: which.length}
}
