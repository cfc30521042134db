package s3fs

import (
	"cmp"
	"context"
	"net/url"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/internal/errs"
	"millrace/ufs"
)

// nullVersion is the ID of an object that was stored while its bucket kept no versions.
const nullVersion = "null"

func versionID(obj ufs.Object) *string {
	if obj.VersionID == "" {
		return nil
	}
	return &obj.VersionID
}

// CheckVersions implements ufs.Versioner. A bucket whose versioning is suspended overwrites objects.
func (s *Store) CheckVersions(ctx context.Context) error {
	config, err := s.client.GetBucketVersioning(ctx, &s3.GetBucketVersioningInput{Bucket: &s.bucket})
	if err == nil && config.Status != types.BucketVersioningStatusEnabled {
		return errs.Errorf(errs.Unsupported, "the bucket keeps no versions")
	} else if err == nil {
		in := s.versionsInput(s.prefix)
		in.MaxKeys = aws.Int32(1)
		_, err = s.client.ListObjectVersions(ctx, in)
	}
	if err != nil && s.refuses(ctx, err) {
		return errs.Errorf(errs.Permission, "the server refuses GetBucketVersioning or ListObjectVersions")
	} else if err != nil {
		return s.fail(ctx, "list the versions of", "", err)
	}
	return nil
}

func (s *Store) versionsInput(prefix string) *s3.ListObjectVersionsInput {
	return &s3.ListObjectVersionsInput{Bucket: &s.bucket, Prefix: &prefix, EncodingType: types.EncodingTypeUrl, RequestPayer: s.payer}
}

// VersionIDs implements ufs.Versioner. The ordinary listing decides what is a file, and the listing
// of versions runs beside it. What that lacks, or spells in another way, costs a HEAD.
func (s *Store) VersionIDs(ctx context.Context, path string) func(ufs.Info) (ufs.Object, error) {
	l := &versionList{store: s, next: s.versionsInput(s.dirKey(path))}
	return func(file ufs.Info) (ufs.Object, error) {
		obj := ufs.Object{Path: file.Path, Tag: file.Tag, Length: file.Size}
		var err error
		if file.Path != path {
			obj.VersionID, err = l.find(ctx, obj)
		}
		if obj.VersionID != "" || err != nil {
			return obj, err
		}
		now, headers, err := s.describe(ctx, file.Path)
		return ufs.Object{Path: file.Path, Tag: now.Tag, Length: now.Size, VersionID: cmp.Or(headers.Get("X-Amz-Version-Id"), nullVersion)}, err
	}
}

// versionList reads the versions below a prefix: by key, and the newest first.
type versionList struct {
	store *Store
	page  []types.ObjectVersion
	next  *s3.ListObjectVersionsInput // nil after the last page
}

// find skips to the newest version of a key that has a tag; "" if there is none.
func (l *versionList) find(ctx context.Context, obj ufs.Object) (string, error) {
	for key := l.store.key(obj.Path); ; l.page = l.page[1:] {
		for len(l.page) == 0 && l.next != nil {
			if err := l.read(ctx); err != nil {
				return "", l.store.fail(ctx, "list the versions of", obj.Path, err)
			}
		}
		if len(l.page) == 0 || aws.ToString(l.page[0].Key) > key {
			return "", nil
		}
		v := l.page[0]
		found := version{etag: aws.ToString(v.ETag), modified: aws.ToTime(v.LastModified), length: aws.ToInt64(v.Size)}
		if aws.ToString(v.Key) == key && found.tag() == obj.Tag && found.length == obj.Length {
			return cmp.Or(aws.ToString(v.VersionId), nullVersion), nil
		}
	}
}

func (l *versionList) read(ctx context.Context) error {
	in := l.next
	out, err := l.store.client.ListObjectVersions(ctx, in)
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
		l.next = l.store.versionsInput(*in.Prefix)
		l.next.KeyMarker, l.next.VersionIdMarker = key, id
	}
	return nil
}
