package s3

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/s3call"
)

const headerSource = "X-Amz-Copy-Source"

// copying is one CopyObject or UploadPartCopy.
type copying struct {
	op s3call.Op
	to place
	// byCache reads the source through the cache and writes it again, for a copy that no server
	// can make. It returns the fields of the result.
	byCache func(opened) ([]detail, error)
}

// copyObject answers CopyObject.
func (s *Server) copyObject(ctx context.Context, c *call) error {
	at, err := s.placeOf(ctx, c, c.key)
	if err != nil {
		return err
	}
	o, err := s.writeOptions(ctx, c, at)
	if err != nil {
		return err
	}
	for _, what := range []string{"metadata", "tagging"} {
		if v := c.directive(what); v != "" && v != "COPY" && v != replace {
			return invalid(codeInvalidArg, "Unknown "+what+" directive.")
		}
	}
	wanted, err := parseChecksum(c.r.Header.Get(headerAlgorithm))
	if err != nil {
		return err
	}
	return s.copy(ctx, c, copying{s3call.CopyObject, at, func(f opened) (_ []detail, err error) {
		o := o
		if f.Entry().Path == at.path && o.IfVersion == "" {
			o.IfVersion = f.Entry().Tag // cached bytes must not replace newer ones
		}
		if o.Headers, err = s.headersOfCopy(ctx, c, f, at, o.Headers); err != nil {
			return nil, err
		}
		p := payloadIn(ctx, f, part{length: f.Entry().Size})
		p.sum.algorithm = wanted
		v, err := s.store(ctx, c, at, p, o)
		return []detail{{"ETag", v.etag}, timed("LastModified", v.modified), p.sum.detail()}, err
	}})
}

// replace is the directive by which a copy takes the metadata or the tags of its request.
const replace = "REPLACE"

func (c *call) directive(what string) string { return c.r.Header.Get(amzPrefix + what + "-directive") }

// headersOfCopy returns the headers of a copy of f. own are those of the request.
func (s *Server) headersOfCopy(ctx context.Context, c *call, f opened, to place, own map[string]string) (map[string]string, error) {
	h := maps.Clone(own)
	if c.directive("metadata") != replace {
		if maps.DeleteFunc(h, func(name, _ string) bool { return isDescription(name) }); f.Entry().Path == to.path && len(h) == 0 {
			return nil, invalid(codeInvalidRequest, "This copy request is illegal because it is trying to copy an object to itself "+
				"without changing the object's metadata, storage class, website redirect location or encryption attributes.")
		}
		source, err := f.metadata(ctx, client.MetadataOptions{})
		if err != nil {
			return nil, err
		}
		maps.DeleteFunc(source, func(name, _ string) bool { return !isDescription(name) })
		maps.Copy(h, source)
	}
	if c.directive("tagging") == replace {
		return h, nil
	}
	delete(h, headerTagging)
	if !to.inS3 || f.Entry().Dir {
		return h, nil
	}
	tags, err := s.tagsOf(ctx, f)
	if tags != "" {
		h[headerTagging] = tags
	}
	return h, err
}

// copyPart answers UploadPartCopy.
func (s *Server) copyPart(ctx context.Context, c *call) error {
	to, err := s.partOf(ctx, c)
	if err != nil {
		return err
	}
	job := copying{op: s3call.CopyPart, byCache: func(f opened) ([]detail, error) {
		wanted, err := sourceRange(c.r.Header.Get(headerSource+"-Range"), f.Entry().Size)
		if err != nil {
			return nil, err
		}
		p, err := s.storePart(ctx, c, to, payloadIn(ctx, f, wanted))
		return []detail{{"ETag", p.etag}, timed("LastModified", p.at), p.sum.detail()}, err
	}}
	if to.staged == nil {
		job.to = to.place
	}
	return s.copy(ctx, c, job)
}

// copy makes a copy, by the server if that can, and answers with its result.
func (s *Server) copy(ctx context.Context, c *call, job copying) error {
	name, version, _ := strings.Cut(c.r.Header.Get(headerSource), "?versionId=")
	name, err := url.QueryUnescape(name)
	source := &call{op: opCopyObject, who: c.who}
	if source.bucket, source.key, _ = strings.Cut(strings.TrimPrefix(name, "/"), "/"); err != nil || source.key == "" {
		return invalid(codeInvalidArg, "x-amz-copy-source must be BUCKET/KEY, encoded as in a URL.")
	}
	root := "CopyObjectResult"
	if job.op == s3call.CopyPart {
		root = "CopyPartResult"
	}
	return c.answerSlowly(s.heartbeat(), func() ([]byte, error) {
		if version == "" { // the server could copy one that the caller may not read
			if document, err := s.copyAtServer(ctx, c, job, source); !errors.Is(err, errNotForwarded) {
				return document, err
			}
		}
		for tries := 1; ; tries++ {
			if fields, err := s.copyByCache(ctx, c, job, source, version); !errors.Is(err, errs.Stale) || tries == openTries {
				return result(root, fields...), err
			}
		}
	})
}

// copyAtServer forwards a copy. It is errNotForwarded too if the server refuses one that may work
// through the cache: the target's keys may not read the source, or that is too large.
func (s *Server) copyAtServer(ctx context.Context, c *call, job copying, source *call) ([]byte, error) {
	if !job.to.isServers() || job.to.dir || strings.HasSuffix(source.key, "/") {
		return nil, errNotForwarded
	}
	b, err := s.buckets.find(ctx, &c.who, source.bucket, source.key)
	if err != nil {
		return nil, err
	}
	r := c.request(job.op, job.to.path)
	if r.Source, err = b.fileFor(&c.who, source.key); err != nil {
		return nil, err
	}
	if !b.stores.isServers(r.Source) {
		return nil, errNotForwarded
	}
	switch reply, err := s.forward(ctx, r); {
	case err == nil:
		return c.documentOf(reply, c.rename)
	case reply.Status == http.StatusForbidden, reply.Status == http.StatusNotImplemented,
		reply.Status == http.StatusBadRequest && job.op == s3call.CopyObject && s.isTooLargeToCopy(ctx, r.Source):
		return nil, errNotForwarded
	default:
		return nil, err
	}
}

func (s *Server) isTooLargeToCopy(ctx context.Context, p string) bool {
	e, err := s.client.Stat(ctx, p, client.StatOptions{})
	return err == nil && e.Size > maxPayload
}

// copyByCache opens the source, checks the conditions on it, and copies it.
func (s *Server) copyByCache(ctx context.Context, c *call, job copying, source *call, version string) ([]detail, error) {
	f, err := s.open(ctx, source)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	conditions := http.Header{}
	for _, name := range []string{"If-Match", "If-None-Match", "If-Modified-Since", "If-Unmodified-Since"} {
		conditions.Set(name, c.r.Header.Get(headerSource+"-"+name))
	}
	outcome, err := checkConditions(conditions, versionOf(f.Entry()))
	if err == nil && outcome == notModified {
		err = preconditionFailed("x-amz-copy-source-If-None-Match or -If-Modified-Since")
	}
	if err := cmp.Or(checkVersion(ctx, f, version), err, f.Entry().CheckComplete()); err != nil {
		return nil, err
	}
	return job.byCache(f)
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
