package s3fs

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5" //nolint:gosec // the protocol's checksum of documents
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/net/http/httpguts"

	"millrace/internal/errs"
	"millrace/internal/s3call"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
	"millrace/ufs/internal/objstore"
)

// How a request of package s3call becomes one to the server. exchange.go sends it.

var _ ufs.Forwarder = (*Store)(nil)

// Forward implements ufs.Forwarder.
func (s *Store) Forward(ctx context.Context, r ufs.Forwarded) (s3call.Reply, error) {
	b := s.bucket
	x, err := b.exchangeOf(r)
	if err == nil {
		err = s.guardConditions(ctx, r, x.header)
	}
	var reply s3call.Reply
	switch {
	case errors.Is(err, errs.Stale):
		return s3call.Reply{Status: http.StatusPreconditionFailed, Code: "PreconditionFailed", Message: "At least one of the pre-conditions you specified did not hold"}, nil
	case err == nil:
		reply, err = b.send(ctx, x)
	}
	if r.Op == s3call.DeleteMarker {
		objstore.Forget(s.files, r.Path)
	}
	if err == nil && r.Latest != nil {
		b.tellLatest(reply.Body, r.Latest)
	}
	return reply, errs.Wrap(err, string(r.Op), b.Name(r.Path))
}

func (b *bucket) exchangeOf(r ufs.Forwarded) (*exchange, error) {
	spec := r.Op.Spec()
	if err := cmp.Or(r.Check(), b.checkTarget(spec, r.Path)); err != nil {
		return nil, err
	}
	x := &exchange{method: spec.Method, subresource: spec.Subresource, query: url.Values{}, header: http.Header{}}
	for name, value := range r.Query {
		x.query.Set(name, value)
	}
	for name, value := range r.Header {
		if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, errs.E(errs.Invalid, "", "", fmt.Errorf("the header %q has characters that HTTP does not allow", name))
		}
		x.header.Set(name, value)
	}
	x.header.Del(objstore.DraftHeader)
	switch spec.Target {
	case s3call.Object:
		x.key = b.Key(r.Path)
	case s3call.Marker:
		x.key = b.DirKey(r.Path)
	case s3call.Tree:
		x.query.Set("prefix", b.DirKey(r.Path)+r.Query["prefix"])
		if after, ok := r.Query["key-marker"]; ok {
			x.query.Set("key-marker", b.DirKey(r.Path)+after)
		}
	case s3call.Bucket:
	}
	if spec.Describes {
		own := x.header
		x.header = b.Policy.Clone()
		objstore.Overlay(x.header, own)
	}
	if x.key != "" && spec.Subresource != "tagging" && spec.Method != http.MethodDelete {
		maps.Copy(x.header, b.encryption("X-Amz"))
	}
	if spec.Copies {
		return x, b.setSource(x, r)
	}
	return x, b.setBody(x, r)
}

// checkTarget refuses a path that would make a request about an object one about the bucket.
func (b *bucket) checkTarget(spec s3call.Spec, path string) error {
	switch {
	case spec.Writes && !b.Writable:
		return ufs.CheckChange(false)
	case !ufs.ValidPath(path), spec.Target == s3call.Object && path == "", spec.Target == s3call.Marker && b.DirKey(path) == "":
		return errs.E(errs.Invalid, "", "", backend.ErrPath)
	case spec.Writes && path != "":
		return cmp.Or(ufs.CheckChange(true, path), vendor(b.vendor.Load()).CheckName(path))
	}
	return nil
}

func cannotCopy(why string) error { return errs.E(errs.Unsupported, "", "", errors.New(why)) }

func (b *bucket) setSource(x *exchange, r ufs.Forwarded) error {
	from, ok := ufs.As[*Store](r.From)
	switch {
	case !ok || from.bucket.Endpoint != b.Endpoint:
		return cannotCopy("the source is on another server")
	case !ufs.ValidPath(r.Source):
		return errs.E(errs.Invalid, "", "", backend.ErrPath)
	case r.Op == s3call.CopyObject && b.Policy.Get(objstore.TagsHeader) != "" && x.header.Get(objstore.TagsHeader+"-Directive") != "REPLACE":
		return cannotCopy("the server does not add the option tags to those of the source")
	}
	x.header.Set(copySourceHeader, *from.bucket.copySource(from.bucket.Key(r.Source)))
	maps.Copy(x.header, from.bucket.encryption(copySourceHeader))
	return nil
}

func (b *bucket) setBody(x *exchange, r ufs.Forwarded) error {
	switch {
	case (r.Op == s3call.UploadPart) != (r.Part != nil):
		return errs.E(errs.Invalid, "", "", errors.New("parts, and nothing else, are sent by a worker"))
	case r.Part != nil: // its checksum is the client's
		x.body = b.payload(content{r.Part, r.Part.Size(), unchecked})
	case len(r.Body) > 0:
		sum := md5.Sum(r.Body) //nolint:gosec // see the import
		x.header.Set("Content-Md5", base64.StdEncoding.EncodeToString(sum[:]))
		x.header.Set(objstore.TypeHeader, "application/xml")
		x.body = b.payload(content{bytes.NewReader(r.Body), int64(len(r.Body)), unchecked})
	}
	return nil
}

// guardConditions sees to it that the conditions of a copy or a completion hold also on a server
// that ignores them. It is errs.Stale if they do not.
func (s *Store) guardConditions(ctx context.Context, r ufs.Forwarded, h http.Header) error {
	b := s.bucket
	match, none := h.Get("If-Match"), h.Get("If-None-Match")
	if r.Op != s3call.CopyObject && r.Op != s3call.Complete || match == "" && none == "" {
		return nil
	}
	tag := strings.Trim(match, `"`) // ufs.Absent for If-None-Match
	if r.Op == s3call.CopyObject {
		can, err := b.probes[objstore.Copies].get(ctx)
		if err == nil && can.On(tag) != objstore.Honored {
			err = cannotCopy("the server ignores the conditions of a copy")
		}
		return err
	}
	can, err := b.probes[objstore.Uploads].get(ctx)
	if err != nil || can.On(tag) == objstore.Honored {
		return err
	}
	if can.On(tag) == objstore.Refused {
		h.Del("If-Match")
		h.Del("If-None-Match")
	}
	found, _, err := s.Current(ctx, r.Path)
	names := func(etag string) bool { return err == nil && (etag == "*" || strings.Trim(etag, `"`) == found.Tag) }
	switch {
	case err != nil && !objstore.IsNoFile(err):
		return err
	case names(none) || match != "" && !names(match):
		return errs.Stale
	}
	return nil
}
