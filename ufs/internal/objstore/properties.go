package objstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"mime"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"millrace/internal/errs"
	"millrace/internal/s3call"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

// The properties of a new object come from three places, of which the later ones win: the
// object before it, the options of the under-store, and the writer's headers.

// The headers of properties.
const (
	MetaPrefix  = "X-Amz-Meta-"
	DraftHeader = MetaPrefix + "Millrace-Draft"

	TypeHeader      = "Content-Type"
	TagsHeader      = "X-Amz-Tagging"
	ClassHeader     = "X-Amz-Storage-Class"
	SSEHeader       = "X-Amz-Server-Side-Encryption"
	KMSKeyHeader    = SSEHeader + "-Aws-Kms-Key-Id"
	bucketKeyHeader = SSEHeader + "-Bucket-Key-Enabled"

	// These are in the form of their cloud, and only pass from one object to the next: its own ACL, and
	// the properties that S3 has no header for.
	ACLHeader   = "Millrace-Acl"
	OtherHeader = "Millrace-Other"
)

// EncodeQuery writes a space as %20, since not every server reads "+" as one.
func EncodeQuery(tags url.Values) string { return strings.ReplaceAll(tags.Encode(), "+", "%20") }

// IsEncryption reports whether a header, in its canonical form, selects SSE-S3 or SSE-KMS.
func IsEncryption(name string) bool {
	return name == SSEHeader || name == KMSKeyHeader || name == bucketKeyHeader
}

// IsContentHeader reports whether a header, in its canonical form, is a property in every cloud.
func IsContentHeader(name string) bool {
	return slices.Contains([]string{TypeHeader, "Content-Encoding", "Content-Language", "Content-Disposition", "Cache-Control"}, name)
}

// isKept reports whether a header, in its canonical form, is a property of an object.
func isKept(name string) bool {
	return name != DraftHeader && s3call.IsWriteOption(strings.ToLower(name))
}

// Drop deletes the headers whose names match.
func Drop(h http.Header, match func(name string) bool) {
	maps.DeleteFunc(h, func(name string, _ []string) bool { return match(name) })
}

// properties returns the headers of the object that d makes, on top of inherited ones.
func (s *Store) properties(d ufs.Draft, inherited http.Header) (http.Header, error) {
	own := make(http.Header)
	for name, value := range d.Headers {
		if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, errs.E(errs.Invalid, "", "", fmt.Errorf("the header %q has characters that HTTP does not allow", name))
		}
		if isKept(http.CanonicalHeaderKey(name)) {
			own.Set(name, value)
		}
	}
	h := make(http.Header)
	if kind := typeByName(d.Path); kind != "" {
		h.Set(TypeHeader, kind)
	}
	for _, layer := range []http.Header{inherited, s.cfg.Policy, own} {
		Overlay(h, layer)
	}
	if d.Type != 0 {
		addAttr(h, d, s.cfg.MaxMetadata)
	}
	// Without the ID, a write whose answer is lost fails. With it, every write would.
	if d.ID != "" && metadataSize(h)+len(DraftHeader)+len(d.ID) <= s.cfg.MaxMetadata {
		h.Set(DraftHeader, d.ID)
	}
	return h, nil
}

// Overlay sets the headers of top in h. Tags add up, and another kind of encryption does not
// take over the key.
func Overlay(h, top http.Header) {
	if sse := top.Get(SSEHeader); sse != "" && sse != h.Get(SSEHeader) {
		Drop(h, IsEncryption)
	}
	below := h.Get(TagsHeader)
	maps.Copy(h, top)
	if above := top.Get(TagsHeader); below != "" && above != "" {
		tags, _ := url.ParseQuery(below) // EncodeQuery has written it
		if more, err := url.ParseQuery(above); err == nil {
			maps.Copy(tags, more)
			h.Set(TagsHeader, EncodeQuery(tags))
		}
	}
}

// metadataSize counts as MinIO does, with the prefix of the names. Amazon counts less.
func metadataSize(h http.Header) (n int) {
	for name := range h {
		if strings.HasPrefix(name, MetaPrefix) {
			n += len(name) + len(h.Get(name))
		}
	}
	return n
}

// typeByName returns the content type of a name's extension, without a character set, which
// nobody knows; "" if there is none.
func typeByName(name string) string {
	kind, _, _ := strings.Cut(mime.TypeByExtension(path.Ext(name)), ";")
	return kind
}

// inherit reduces the headers of the object at path to what the next version takes over: all
// its properties if whole is set, and else its content type, its encryption and its ACL.
func (s *Store) inherit(ctx context.Context, path string, h http.Header, whole bool, r Request) (http.Header, error) {
	count := h.Get(TagsHeader + "-Count")
	Drop(h, func(name string) bool {
		always := name == TypeHeader || name == ACLHeader || IsEncryption(name)
		return !always && (!whole || !isKept(name) && name != OtherHeader)
	})
	if kind := h.Get(TypeHeader); kind == "binary/octet-stream" || kind == "application/octet-stream" {
		h.Del(TypeHeader) // what servers and clients say if they were told nothing
	}
	if b, ok := s.bucket.(Inheritor); ok {
		if err := b.Inherit(ctx, s.cfg.Key(path), h, whole, count != "" && count != "0", r); err != nil {
			return nil, s.cfg.Fail("read the tags and the ACL of", path, err)
		}
	}
	return h, nil
}

// HasACLs implements the method that ufs.HasACLs calls.
func (s *Store) HasACLs(ctx context.Context) bool {
	b, ok := s.bucket.(ACLHolder)
	return ok && b.HasACLs(ctx)
}

// checkACL refuses a write before it takes an ACL away that keepACL could not give back.
func (s *Store) checkACL(ctx context.Context, path string, headers http.Header) error {
	b, ok := s.bucket.(ACLKeeper)
	if acl := headers.Get(ACLHeader); ok && acl != "" {
		return errs.Wrap(b.CheckACL(ctx, s.cfg.Key(path), acl), "keep the file's ACL", "")
	}
	return nil
}

// keepACL gives a file that was just written the ACL in its headers, unless the write has.
func (s *Store) keepACL(ctx context.Context, info ufs.Info, headers http.Header) (_ ufs.Info, err error) {
	b, ok := s.bucket.(ACLKeeper)
	if acl := headers.Get(ACLHeader); ok && acl != "" {
		info.Tag, err = b.SetACL(ctx, s.cfg.Key(info.Path), info.Tag, acl)
	}
	if err != nil {
		return ufs.Info{}, backend.Unconfirmed(fmt.Errorf("the file was written, but may have its directory's default ACL in place of its own: %w", err))
	}
	return info, nil
}

var _ ufs.Amender = (*Store)(nil)

// Properties implements ufs.Amender.
func (s *Store) Properties(ctx context.Context, obj ufs.Object) (map[string]string, error) {
	found, h, err := s.describeFile(ctx, obj.Path)
	if err := cmp.Or(err, ufs.CheckVersion(found.Tag, obj.Tag)); err != nil {
		return nil, err
	}
	if h, err = s.inherit(ctx, obj.Path, h, true, Puts); err != nil {
		return nil, err
	}
	return ShownHeaders(h, s3call.IsWriteOption), nil
}

// propertiesOver returns the headers of the object that d makes in place of what its path has.
func (s *Store) propertiesOver(ctx context.Context, d ufs.Draft, r Request) (http.Header, error) {
	if _, err := s.bucket.Abilities(ctx, r); err != nil {
		return nil, err
	}
	_, h, err := s.describe(ctx, d.Path)
	if err == nil {
		h, err = s.inherit(ctx, d.Path, h, d.Amends, r)
	}
	// Some credentials are refused the HEAD of what does not exist.
	if err != nil && !IsNoFile(err) && (d.Amends || !errors.Is(err, errs.Permission)) {
		return nil, err
	}
	return s.properties(d, h)
}
