package s3fs

import (
	"cmp"
	"context"
	"encoding/xml"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
)

// nullVersion is the ID of an object that was stored while its bucket kept no versions.
const nullVersion = "null"

// CheckVersions implements ufs.Versioner. A bucket whose versioning is suspended overwrites objects.
func (s *Store) CheckVersions(ctx context.Context) error {
	b := s.bucket
	config, err := b.client.GetBucketVersioning(ctx, &s3.GetBucketVersioningInput{Bucket: &b.name})
	if err == nil && config.Status != types.BucketVersioningStatusEnabled {
		return errs.Errorf(errs.Unsupported, "the bucket keeps no versions")
	} else if err == nil {
		in := b.versionsInput(b.Prefix)
		in.MaxKeys = aws.Int32(1)
		_, err = b.client.ListObjectVersions(ctx, in)
	}
	if err != nil && b.refuses(ctx, err) {
		return errs.Errorf(errs.Permission, "the server refuses GetBucketVersioning or ListObjectVersions")
	} else if err != nil {
		return b.Fail("list the versions of", "", b.fail(ctx, err))
	}
	return nil
}

func (b *bucket) versionsInput(prefix string) *s3.ListObjectVersionsInput {
	return &s3.ListObjectVersionsInput{Bucket: &b.name, Prefix: &prefix, EncodingType: types.EncodingTypeUrl, RequestPayer: b.payer}
}

// VersionIDs implements ufs.Versioner. The ordinary listing decides what is a file, and the listing
// of versions runs beside it. What that lacks, or spells in another way, costs a HEAD.
func (s *Store) VersionIDs(ctx context.Context, path string) func(ufs.Info) (ufs.Object, error) {
	b := s.bucket
	l := &versionList{bucket: b, next: b.versionsInput(b.DirKey(path))}
	excluded := sync.OnceValues(func() ([]*regexp.Regexp, error) { return b.excludedPrefixes(ctx) })
	return func(file ufs.Info) (ufs.Object, error) {
		obj, err := l.object(ctx, file, file.Path != path)
		if err != nil || obj.VersionID != nullVersion {
			return obj, err
		}
		// An object from before the versioning is kept when it is replaced, unless its key is excluded.
		prefixes, err := excluded()
		if slices.ContainsFunc(prefixes, func(p *regexp.Regexp) bool { return p.MatchString(b.Key(obj.Path)) }) {
			err = errs.Errorf(errs.Unsupported, "it has no version, since the bucket excludes its prefix from versioning").WithHint("use --copy")
		}
		return obj, err
	}
}

// excludedPrefixes returns the keys that MinIO overwrites although the bucket's versioning is
// enabled. The SDK does not know this part of the configuration.
func (b *bucket) excludedPrefixes(ctx context.Context) (all []*regexp.Regexp, _ error) {
	var config struct {
		Prefixes []string `xml:"ExcludedPrefixes>Prefix"`
	}
	_, err := b.client.GetBucketVersioning(ctx, &s3.GetBucketVersioningInput{Bucket: &b.name}, func(o *s3.Options) {
		next := o.HTTPClient
		o.HTTPClient = smithyhttp.ClientDoFunc(func(r *http.Request) (*http.Response, error) {
			resp, err := next.Do(r)
			if err != nil || resp.StatusCode != http.StatusOK {
				return resp, err
			}
			body := resp.Body
			defer body.Close()
			resp.Body = http.NoBody
			return resp, xml.NewDecoder(io.LimitReader(body, maxPageBody)).Decode(&config)
		})
	})
	if err != nil {
		return nil, b.Fail("read the versioning of", "", b.fail(ctx, err))
	}
	wildcards := strings.NewReplacer(`\\`, `\\`, `\*`, ".*", `\?`, ".")
	for _, prefix := range config.Prefixes {
		pattern, err := regexp.Compile("(?s)^" + wildcards.Replace(regexp.QuoteMeta(prefix)))
		if err != nil {
			return nil, errs.Wrap(err, "read the versioning of", b.URI)
		}
		all = append(all, pattern)
	}
	return all, nil
}

// versionList reads the versions below a prefix: by key, and the newest first.
type versionList struct {
	bucket *bucket
	page   []types.ObjectVersion
	next   *s3.ListObjectVersionsInput // nil after the last page
}

// object returns a file with its version ID. listed says that it is below the prefix.
func (l *versionList) object(ctx context.Context, file ufs.Info, listed bool) (obj ufs.Object, err error) {
	if obj = (ufs.Object{Path: file.Path, Tag: file.Tag, Length: file.Size}); listed {
		obj.VersionID, err = l.find(ctx, obj)
	}
	if obj.VersionID != "" || err != nil {
		return obj, err
	}
	now, err := l.bucket.Head(ctx, l.bucket.Key(file.Path), objstore.HeadOptions{})
	if err != nil {
		return obj, l.bucket.Fail("stat", file.Path, err)
	}
	return ufs.Object{Path: file.Path, Tag: now.Tag(), Length: now.Size, VersionID: cmp.Or(now.Header.Get("X-Amz-Version-Id"), nullVersion)}, nil
}

// find skips to the newest version of a key that has a tag; "" if there is none.
func (l *versionList) find(ctx context.Context, obj ufs.Object) (string, error) {
	for key := l.bucket.Key(obj.Path); ; l.page = l.page[1:] {
		for len(l.page) == 0 && l.next != nil {
			if err := l.read(ctx); err != nil {
				return "", l.bucket.Fail("list the versions of", obj.Path, l.bucket.fail(ctx, err))
			}
		}
		if len(l.page) == 0 || aws.ToString(l.page[0].Key) > key {
			return "", nil
		}
		v := l.page[0]
		found := objstore.Object{ETag: aws.ToString(v.ETag), Modified: aws.ToTime(v.LastModified), Size: aws.ToInt64(v.Size)}
		if aws.ToString(v.Key) == key && found.Tag() == obj.Tag && found.Size == obj.Length {
			return cmp.Or(aws.ToString(v.VersionId), nullVersion), nil
		}
	}
}

func (l *versionList) read(ctx context.Context) error {
	in := l.next
	out, err := l.bucket.client.ListObjectVersions(ctx, in)
	if err != nil {
		return err
	}
	decode := func(key *string) *string {
		if plain, err := url.QueryUnescape(aws.ToString(key)); err == nil && out.EncodingType == types.EncodingTypeUrl {
			return &plain
		}
		return key
	}
	l.page, l.next = out.Versions, nil
	for i := range l.page {
		l.page[i].Key = decode(l.page[i].Key)
	}
	key, id := decode(out.NextKeyMarker), out.NextVersionIdMarker
	if moved := aws.ToString(key) != aws.ToString(in.KeyMarker) || aws.ToString(id) != aws.ToString(in.VersionIdMarker); moved && aws.ToBool(out.IsTruncated) {
		l.next = l.bucket.versionsInput(*in.Prefix)
		l.next.KeyMarker, l.next.VersionIdMarker = key, id
	}
	return nil
}
