package s3fs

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

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"golang.org/x/net/http/httpguts"

	"millrace/internal/errs"
	"millrace/internal/s3call"
	"millrace/ufs"
)

// The properties of a new object come from three places, of which the later ones win: the
// object before it, the options of the under-store, and the writer's headers.

const (
	metaPrefix  = "X-Amz-Meta-"
	draftHeader = metaPrefix + "Millrace-Draft"
	// maxMetadata is S3's limit in bytes on the names and values of an object's metadata.
	maxMetadata = 2 << 10

	typeHeader      = "Content-Type"
	tagsHeader      = "X-Amz-Tagging"
	classHeader     = "X-Amz-Storage-Class"
	sseHeader       = "X-Amz-Server-Side-Encryption"
	kmsKeyHeader    = sseHeader + "-Aws-Kms-Key-Id"
	bucketKeyHeader = sseHeader + "-Bucket-Key-Enabled"

	sseS3, sseKMS, sseDualKMS = "AES256", "aws:kms", "aws:kms:dsse"
)

// parsePolicy returns the headers that the options add to every object, as a bucket's
// policy may demand.
func parsePolicy(options map[string]string) (http.Header, error) {
	h := make(http.Header)
	for option, name := range map[string]string{
		optSSE: sseHeader, optSSEKMSKey: kmsKeyHeader, optStorageClass: classHeader, optACL: "X-Amz-Acl", optTags: tagsHeader,
	} {
		if v := options[option]; !httpguts.ValidHeaderFieldValue(v) {
			return nil, fmt.Errorf("option %s: %q has characters that HTTP does not allow", option, v)
		} else if v != "" {
			h.Set(name, v)
		}
	}
	sse, class, key := options[optSSE], options[optStorageClass], options[optSSEKMSKey]
	if sse == "" && key != "" {
		h.Set(sseHeader, sseKMS)
	}
	tags, err := url.ParseQuery(options[optTags])
	switch {
	case !slices.Contains([]string{"", sseS3, sseKMS, sseDualKMS}, sse):
		return nil, fmt.Errorf("option %s: want %s, %s or %s, not %q", optSSE, sseS3, sseKMS, sseDualKMS, sse)
	case sse == sseS3 && key != "":
		return nil, fmt.Errorf("option %s needs %s=%s", optSSEKMSKey, optSSE, sseKMS)
	case h.Get(sseHeader) != "" && options[optSSECKeyFile]+options[optSSECKeyEnv] != "":
		return nil, fmt.Errorf("options %s and %s exclude an SSE-C key", optSSE, optSSEKMSKey)
	case class == "GLACIER" || class == "DEEP_ARCHIVE":
		return nil, fmt.Errorf("option %s: objects of the class %s cannot be read; use GLACIER_IR or a life-cycle rule", optStorageClass, class)
	case err != nil || tags.Has("") || len(tags) > 0 && !strings.Contains(options[optTags], "="):
		return nil, fmt.Errorf("option %s: want KEY=VALUE&KEY=VALUE, encoded as in a URL, not %q", optTags, options[optTags])
	case len(tags) > 0:
		h.Set(tagsHeader, encodeTags(tags))
	}
	return h, nil
}

// encodeTags writes a space as %20, since not every server reads "+" as one.
func encodeTags(tags url.Values) string { return strings.ReplaceAll(tags.Encode(), "+", "%20") }

// isEncryption reports whether a header, in its canonical form, selects SSE-S3 or SSE-KMS.
func isEncryption(name string) bool {
	return name == sseHeader || name == kmsKeyHeader || name == bucketKeyHeader
}

// isKept reports whether a header, in its canonical form, is a property of an object.
func isKept(name string) bool {
	return name != draftHeader && s3call.IsWriteOption(strings.ToLower(name))
}

// drop deletes the headers whose names match.
func drop(h http.Header, match func(name string) bool) {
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
		h.Set(typeHeader, kind)
	}
	for _, layer := range []http.Header{inherited, s.policy, own} {
		overlay(h, layer)
	}
	if d.Type != 0 {
		addAttr(h, d)
	}
	// Without the ID, a write whose answer is lost fails. With it, every write would.
	if d.ID != "" && metadataSize(h)+len(draftHeader)+len(d.ID) <= maxMetadata {
		h.Set(draftHeader, d.ID)
	}
	return h, nil
}

// overlay sets the headers of top in h. Tags add up, and another kind of encryption does not
// take over the key.
func overlay(h, top http.Header) {
	if sse := top.Get(sseHeader); sse != "" && sse != h.Get(sseHeader) {
		drop(h, isEncryption)
	}
	below := h.Get(tagsHeader)
	maps.Copy(h, top)
	if above := top.Get(tagsHeader); below != "" && above != "" {
		tags, _ := url.ParseQuery(below) // this package has encoded it
		if more, err := url.ParseQuery(above); err == nil {
			maps.Copy(tags, more)
			h.Set(tagsHeader, encodeTags(tags))
		}
	}
}

// metadataSize counts as MinIO does, with the prefix of the names. Amazon counts less.
func metadataSize(h http.Header) (n int) {
	for name := range h {
		if strings.HasPrefix(name, metaPrefix) {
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
// its properties if whole is set, and else its content type and its encryption.
func (s *Store) inherit(ctx context.Context, path string, h http.Header, whole bool, can abilities) (http.Header, error) {
	count := h.Get(tagsHeader + "-Count")
	drop(h, func(name string) bool { return !isKept(name) || !whole && name != typeHeader && !isEncryption(name) })
	if kind := h.Get(typeHeader); kind == "binary/octet-stream" || kind == "application/octet-stream" {
		h.Del(typeHeader) // what servers and clients say if they were told nothing
	}
	if can.encrypts && h.Get(sseHeader) == sseS3 {
		drop(h, isEncryption) // the bucket's default is as good, and may have become KMS since
	}
	if !whole || count == "" || count == "0" {
		return h, nil
	}
	out, err := s.client.GetObjectTagging(ctx, &s3.GetObjectTaggingInput{Bucket: &s.bucket, Key: aws.String(s.key(path)), RequestPayer: s.payer})
	if err != nil {
		err = s.fail(ctx, "read the tags of", path, err)
		if e, ok := errors.AsType[*errs.Error](err); ok && e.Kind == errs.Permission {
			err = e.WithHint("to keep an object's tags needs s3:GetObjectTagging and s3:PutObjectTagging")
		}
		return nil, err
	}
	tags := make(url.Values)
	for _, tag := range out.TagSet {
		tags.Set(aws.ToString(tag.Key), aws.ToString(tag.Value))
	}
	if len(tags) > 0 {
		h.Set(tagsHeader, encodeTags(tags))
	}
	return h, nil
}

var _ ufs.Amender = (*Store)(nil)

// Properties implements ufs.Amender.
func (s *Store) Properties(ctx context.Context, obj ufs.Object) (map[string]string, error) {
	can, err := s.puts.get(ctx)
	if err != nil {
		return nil, err
	}
	found, h, err := s.describeFile(ctx, obj.Path)
	if err := cmp.Or(err, ufs.CheckVersion(found.Tag, obj.Tag)); err != nil {
		return nil, err
	}
	if h, err = s.inherit(ctx, obj.Path, h, true, can); err != nil {
		return nil, err
	}
	return shownHeaders(h, s3call.IsWriteOption), nil
}

// propertiesOver returns the headers of the object that d makes in place of what its path has.
func (s *Store) propertiesOver(ctx context.Context, d ufs.Draft, can abilities) (http.Header, error) {
	_, h, err := s.describe(ctx, d.Path)
	if err == nil {
		h, err = s.inherit(ctx, d.Path, h, d.Amends, can)
	}
	// Some credentials are refused the HEAD of what does not exist.
	if err != nil && !isNoFile(err) && (d.Amends || !errors.Is(err, errs.Permission)) {
		return nil, err
	}
	return s.properties(d, h)
}
