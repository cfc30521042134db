package s3

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"

	"millrace/block"
	"millrace/client"
	"millrace/internal/errs"
)

// putObject answers PutObject.
func (s *Server) putObject(ctx context.Context, c *call) error {
	at, err := s.placeOf(ctx, c, c.key)
	if err != nil {
		return err
	}
	p, err := s.payloadOf(c)
	if err != nil {
		return err
	}
	o, err := s.writeConditions(ctx, c, at)
	if err != nil {
		return err
	}
	if o.Headers, err = keptHeaders(c.r.Header); err != nil {
		return err
	}
	v, err := s.store(ctx, at, p, o)
	if err != nil {
		return err
	}
	if p.sum.algorithm != "" {
		c.w.Header().Set(headerSumType, fullObject)
	}
	c.w.Header().Set("X-Amz-Object-Size", strconv.FormatInt(p.size, 10))
	c.confirm(v.etag, p.sum)
	return nil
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
func (s *Server) store(ctx context.Context, at place, p *payload, o client.WriteOptions) (version, error) {
	if at.dir {
		return s.storeMarker(ctx, at, p)
	}
	// An exclusive open would reserve the name, and others would be told that it exists though
	// this request may yet fail. In S3 the first to finish wins, so the condition comes last.
	first := o
	first.Exclusive, first.Pieces = false, o.Exclusive
	w, err := s.changer.OpenWriter(ctx, at.path, first)
	if err != nil {
		return version{}, conditionError(err, o)
	}
	defer w.Abort()
	if err := s.transfer(w, p); err != nil {
		return version{}, err
	}
	if first.Pieces {
		err = w.CloseAs([]block.Extent{{Length: p.size}}, o)
	} else {
		err = w.Close()
	}
	if err != nil {
		return version{}, conditionError(err, o)
	}
	return versionOf(w.Entry()), nil
}

// storeMarker makes the directory that an empty object stands for.
func (s *Server) storeMarker(ctx context.Context, at place, p *payload) (version, error) {
	if p.size > 0 {
		return version{}, markerWithBytes()
	}
	if err := s.transfer(io.Discard, p); err != nil {
		return version{}, err
	}
	e, err := s.changer.Mkdir(ctx, at.path, client.MkdirOptions{Parents: true})
	if err != nil {
		return version{}, err
	}
	return versionOf(e), nil
}

// writeConditions checks If-Match and If-None-Match, and returns them for the commit, which
// checks them again.
func (s *Server) writeConditions(ctx context.Context, c *call, at place) (o client.WriteOptions, err error) {
	match, none := c.r.Header.Get("If-Match"), c.r.Header.Get("If-None-Match")
	switch {
	case none != "" && (none != "*" || match != ""):
		return o, notImplemented("A header you provided implies functionality that is not implemented.")
	case none != "":
		var e *client.Entry
		if e, err = s.current(ctx, at, func(e *client.Entry) bool { return e == nil }); e != nil {
			err = preconditionFailed("If-None-Match")
		}
		o.Exclusive = true
	case match != "":
		o.IfVersion, err = s.matchingTag(ctx, at, c.key, match)
	}
	return o, err
}

// matchingTag returns the SDK's tag of an object, which must have one of the ETags.
func (s *Server) matchingTag(ctx context.Context, at place, key, etags string) (string, error) {
	fits := func(e *client.Entry) bool { return e != nil && matches(etags, versionOf(e).etag) }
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
