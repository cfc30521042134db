package s3

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"millrace/block"
	"millrace/client"
	"millrace/internal/errs"
)

// putObject answers PutObject.
func (s *Server) putObject(ctx context.Context, c *call) error {
	at, err := s.placeOf(ctx, c, c.key)
	if err != nil && s.isAboveBinding(ctx, c) {
		at, err = place{dir: true}, nil
	}
	if err != nil {
		return err
	}
	p, err := s.payloadOf(c)
	if err != nil {
		return err
	}
	o, err := s.writeOptions(ctx, c, at)
	if err != nil {
		return err
	}
	v, err := s.store(ctx, c, at, p, o)
	if err != nil {
		return err
	}
	for name, value := range o.Headers {
		if strings.HasPrefix(name, "x-amz-server-side-encryption") {
			c.w.Header().Set(name, value)
		}
	}
	if p.sum.algorithm != "" {
		c.w.Header().Set(headerSumType, fullObject)
	}
	c.w.Header().Set("X-Amz-Object-Size", strconv.FormatInt(p.size, 10))
	c.confirm(v.etag, p.sum)
	return nil
}

// writeOptions returns the conditions and the headers of a PUT or a copy.
func (s *Server) writeOptions(ctx context.Context, c *call, at place) (o client.WriteOptions, err error) {
	if !at.dir || at.path != "" && !at.isServers() { // only the server knows whether a directory has a marker
		o, err = s.writeConditions(ctx, c, at)
	}
	if err == nil {
		o.Headers, err = keptHeaders(c.r.Header, at.inS3 || at.path == "")
	}
	return o, err
}

// confirm answers that an object or a part was stored.
func (c *call) confirm(etag string, sum sumValue) {
	c.w.Header()["ETag"] = []string{etag}
	if sum.algorithm != "" {
		c.w.Header().Set(sum.algorithm.header(), sum.text)
	}
	c.begin(http.StatusOK)
}

// store makes a payload the object at a place.
func (s *Server) store(ctx context.Context, c *call, at place, p *payload, o client.WriteOptions) (version, error) {
	if at.dir {
		return s.storeMarker(ctx, c, at, p, o.Headers)
	}
	if err := at.checkHeaders(o.Headers); err != nil {
		return version{}, err
	}
	// An exclusive open would reserve the name, and others would be told that it exists though
	// this request may yet fail. In S3 the first to finish wins, so the condition comes last.
	first := o
	first.Exclusive, first.SinglePut = false, (at.isServers() || at.inS3 && o.Through) && p.size <= maxPayload
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w, err := s.openWriter(ctx, cancel, at.path, first)
	if err != nil {
		return version{}, conditionError(err, o)
	}
	defer w.Abort()
	if at.native {
		p.calculate(sumMD5)
	}
	if err := s.transfer(w, p); err != nil {
		return version{}, err
	}
	o.Headers = p.sum.headers() // a trailing checksum is known only now
	if at.native {
		o.S3Upload = &client.S3Upload{ETag: p.etag()}
	}
	if err := w.CloseAs([]block.Extent{{Length: p.size}}, o); err != nil {
		return version{}, conditionError(err, o)
	}
	return versionOf(w.Entry()), nil
}

// openWriter bounds how long a writer that bypasses write-back waits for earlier uploads, by canceling
// ctx. Nothing else would: that a client has left is noticed only once its body was read.
func (s *Server) openWriter(ctx context.Context, cancel context.CancelFunc, path string, o client.WriteOptions) (*client.Writer, error) {
	if !o.Through {
		return s.changer.OpenWriter(ctx, path, o)
	}
	timer := time.AfterFunc(s.stall, cancel)
	w, err := s.changer.OpenWriter(ctx, path, o)
	if timer.Stop() {
		return w, err
	}
	// The end of ctx ends a writer too.
	return nil, errs.Errorf(errs.Unavailable, "a conditional write of %s waits for earlier uploads, which have not ended after %v", path, s.stall).
		WithHint("try again; `millrace pending` shows them")
}

// writeConditions checks If-Match and If-None-Match, and returns them for the commit, which
// checks them again. Under write-back such a write goes straight to the under-store, since its
// condition must also exclude writers outside the cluster.
func (s *Server) writeConditions(ctx context.Context, c *call, at place) (o client.WriteOptions, err error) {
	switch match, none, formErr := c.conditions(); {
	case formErr != nil:
		return o, formErr
	case match != "":
		o.IfVersion, err = s.matchingTag(ctx, at, c.key, match)
	case none != "":
		differs := func(e *client.Entry) bool { return e == nil || !versionOf(e).isIn(none) }
		var e *client.Entry
		// With an ETag, which MinIO and Ceph take, the commit is tied to the version that has another.
		e, err = s.current(ctx, at, func(e *client.Entry) bool { return e == nil && none == "*" })
		switch {
		case !differs(e):
			err = preconditionFailed("If-None-Match")
		case e != nil:
			o.IfVersion = e.Tag
		default:
			o.Exclusive = true
		}
	}
	o.Through = at.writeBack && (o.Exclusive || o.IfVersion != "")
	return o, err
}

// conditions returns If-Match and If-None-Match of a write, which may have one of them.
func (c *call) conditions() (match, none string, err error) {
	match, none = c.r.Header.Get("If-Match"), c.r.Header.Get("If-None-Match")
	if none != "" && match != "" {
		err = notImplemented("A header you provided implies functionality that is not implemented.")
	}
	return match, none, err
}

// matchingTag returns the SDK's tag of an object, which must have one of the ETags.
func (s *Server) matchingTag(ctx context.Context, at place, key, etags string) (string, error) {
	fits := func(e *client.Entry) bool { return e != nil && versionOf(e).isIn(etags) }
	switch e, err := s.current(ctx, at, fits); {
	case err != nil:
		return "", err
	case e == nil:
		return "", noSuchKey(key)
	case !fits(e):
		return "", preconditionFailed("If-Match")
	default:
		return e.Tag, nil
	}
}

// current returns the object at a place; nil if there is none. If what the masters remember is
// not as expected, the under-store is asked: the client may know better than the cache.
func (s *Server) current(ctx context.Context, at place, expected func(*client.Entry) bool) (*client.Entry, error) {
	e, err := s.client.Stat(ctx, at.path, client.StatOptions{})
	if err != nil && !isMissing(err) {
		return nil, err
	}
	if err != nil || e.Dir != at.dir {
		e = nil
	}
	if at.dir || expected(e) {
		return e, nil
	}
	w, err := s.changer.OpenWriter(ctx, at.path, client.WriteOptions{Keep: true})
	if err != nil {
		return nil, err
	}
	defer w.Abort()
	return w.Entry(), nil
}

// conditionError translates the error of a commit whose condition did not hold.
func conditionError(err error, o client.WriteOptions) error {
	switch {
	case o.Exclusive && errors.Is(err, errs.Exists):
		return preconditionFailed("If-None-Match")
	case o.IfVersion != "" && errors.Is(err, errs.Stale):
		return preconditionFailed("If-Match")
	default:
		return err
	}
}
