package s3fs

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"millrace/internal/errs"
	"millrace/ufs"
)

// folderMark ends the keys of the empty objects by which Hadoop marks, or once
// marked, the directory of the name before it. They are no files.
const folderMark = "_$folder$"

// Stat describes path: one HEAD for a file that has bytes, a HEAD and a LIST of
// one key for an empty object, a directory or nothing.
func (s *Store) Stat(ctx context.Context, path string) (ufs.Info, error) {
	if err := s.checkPath("stat", path); err != nil {
		return ufs.Info{}, err
	}
	keys := s.keys.current()
	info, err := s.stat(ctx, path)
	if err != nil && keys != nil && s.keys.current() != keys {
		// A HEAD is not told that it is refused for its keys. The list that was, and
		// had them replaced, came after it.
		return s.stat(ctx, path)
	}
	return info, err
}

func (s *Store) stat(ctx context.Context, path string) (ufs.Info, error) {
	const op = "stat"
	var refusal error // to say whether there is an object
	if path != "" {
		info, err := s.statObject(ctx, path)
		switch {
		case err == nil && info.Size > 0:
			return info, nil
		case err == nil:
			return s.statEmpty(ctx, info)
		case errors.Is(err, errs.Permission):
			refusal = err
		case !errors.Is(err, errs.NotFound):
			return ufs.Info{}, err
		}
	}
	exists, err := s.dirExists(ctx, op, path)
	switch {
	case exists:
		return ufs.Info{Path: path, Type: ufs.Dir}, nil
	case path != "" && (refusal != nil || errors.Is(err, errs.Permission)):
		return s.statRefused(ctx, path, refusal, err)
	case err != nil:
		return ufs.Info{}, err
	default:
		return ufs.Info{}, errs.E(errs.NotFound, op, s.name(path), nil)
	}
}

// statEmpty tells an empty file from the mark of a directory. Without the right to list below
// it, it counts as a file.
func (s *Store) statEmpty(ctx context.Context, info ufs.Info) (ufs.Info, error) {
	exists, err := s.dirExists(ctx, "stat", info.Path)
	switch {
	case err != nil && !errors.Is(err, errs.Permission):
		return ufs.Info{}, err
	case exists:
		return ufs.Info{Path: info.Path, Type: ufs.Dir}, nil
	default:
		return info, nil
	}
}

// statRefused describes a path for which the server refuses a request. Credentials that may not
// list the whole bucket get 403 for a HEAD of a missing key, and those restricted to other
// prefixes get it for a list below the path. noObject and noDir are these refusals. Another
// list may be allowed, and give the answer.
func (s *Store) statRefused(ctx context.Context, path string, noObject, noDir error) (ufs.Info, error) {
	const op = "stat"
	if noDir != nil && !errors.Is(noDir, errs.Permission) {
		return ufs.Info{}, noDir
	}
	refusal := cmp.Or(noObject, noDir)
	key := s.key(path)
	in := s.listInput(key, "/", 1) // the object first, if there is one
	if noDir != nil {
		// The directory may stand in the list of the one above it.
		above, _ := ufs.Split(path)
		in = s.listInput(s.dirKey(above), "/", s.pageSize)
		if after := key[:len(key)-1]; after > *in.Prefix {
			in.StartAfter = &after // past most of what sorts before it
		}
	}
	p, err := s.listNames(ctx, in)
	if err != nil {
		if err = s.fail(ctx, op, path, err); errors.Is(err, errs.Permission) {
			err = refusal
		}
		return ufs.Info{}, err
	}
	if slices.ContainsFunc(p.objects, func(o object) bool { return o.key == key }) {
		return ufs.Info{}, refusal
	}
	switch found, known := p.holds(key + "/"); {
	case found:
		return ufs.Info{Path: path, Type: ufs.Dir}, nil
	case known || noDir == nil:
		return ufs.Info{}, errs.E(errs.NotFound, op, s.name(path), nil)
	default:
		return ufs.Info{}, refusal
	}
}

// statObject describes the object whose key the path is.
func (s *Store) statObject(ctx context.Context, path string) (ufs.Info, error) {
	info, _, err := s.describe(ctx, path)
	return info, err
}

// describe is statObject that returns the headers of the answer too.
func (s *Store) describe(ctx context.Context, path string) (ufs.Info, http.Header, error) {
	return s.describeWith(ctx, path, nil, "")
}

func (s *Store) describeWith(ctx context.Context, path string, id *string, checksums types.ChecksumMode) (ufs.Info, http.Header, error) {
	in := &s3.HeadObjectInput{Bucket: &s.bucket, Key: aws.String(s.key(path)), VersionId: id, RequestPayer: s.payer, ChecksumMode: checksums}
	in.SSECustomerAlgorithm, in.SSECustomerKey, in.SSECustomerKeyMD5 = s.customerKey.fields()
	out, err := s.head(ctx, in)
	if err != nil {
		if status, _ := statusOf(err); status == http.StatusBadRequest {
			// Temporary keys that ended are one reason, of which a HEAD is not told.
			_, why := s.listPage(ctx, s.listInput(*in.Key, "/", 1))
			if _, isKeys := refusesKeys(why); isKeys {
				err = why
			}
		}
		return ufs.Info{}, nil, s.fail(ctx, "stat", path, err)
	}
	v := version{etag: aws.ToString(out.ETag), modified: aws.ToTime(out.LastModified), length: *out.ContentLength, class: storageClass(out.StorageClass)}
	if v.length == 0 && strings.HasSuffix(path, folderMark) {
		return ufs.Info{}, nil, errs.E(errs.NotFound, "stat", s.name(path), errors.New("this object marks a directory"))
	}
	var headers http.Header
	if raw, ok := awsmiddleware.GetRawResponse(out.ResultMetadata).(*smithyhttp.Response); ok {
		headers = raw.Header
	}
	return s.fileInfo(path, v, s.serverTime(out.ResultMetadata)), headers, nil
}

// describeFile is describe, also for credentials that get "access denied" for a missing object.
// To those, a directory is errs.IsDir.
func (s *Store) describeFile(ctx context.Context, path string) (ufs.Info, http.Header, error) {
	info, headers, err := s.describe(ctx, path)
	if errors.Is(err, errs.Permission) {
		if _, err = s.statRefused(ctx, path, err, nil); err == nil {
			err = errs.E(errs.IsDir, "stat", s.name(path), nil)
		}
	}
	return info, headers, err
}

// dirExists reports whether any key is below path. The root exists when its
// bucket does.
func (s *Store) dirExists(ctx context.Context, op, path string) (bool, error) {
	// With a delimiter, since there are credentials that may list only so.
	p, err := s.firstKey(ctx, s.dirKey(path), "/")
	if err != nil {
		return false, s.fail(ctx, op, path, err)
	}
	if path == "" || len(p.objects) > 0 {
		return true, nil
	}
	exists := len(p.prefixes) > 0
	uncertain, err := s.mayListDeleted(ctx, p)
	if uncertain {
		exists, err = s.hasObjects(ctx, s.dirKey(path))
	}
	if err != nil {
		return false, s.fail(ctx, op, path, err)
	}
	return exists, nil
}

// firstKey returns a page with the first key or common prefix that begins with prefix, if
// there is one. A page of a bucket with many delete markers may be empty and not the last.
func (s *Store) firstKey(ctx context.Context, prefix, delimiter string) (*page, error) {
	for in := s.listInput(prefix, delimiter, 1); ; {
		p, err := s.listPage(ctx, in)
		if err != nil || len(p.objects)+len(p.prefixes) > 0 || !p.continues(in) {
			return p, err
		}
	}
}

// fileInfo describes a file. Its time is the same whatever told of it: listings of some
// servers have parts of a second, which the answer to a HEAD never has.
func (s *Store) fileInfo(path string, v version, now time.Time) ufs.Info {
	return ufs.Info{
		Path: path, Type: ufs.File, Size: v.length, MTime: v.modified.Truncate(time.Second),
		Tag: v.tag(), Class: v.class, Unsettled: v.unsettled(now),
	}
}

// serverTime returns the time at which the server answered, by its own clock
// where it says so: LastModified is by that clock too.
func (s *Store) serverTime(m middleware.Metadata) time.Time {
	if t, ok := awsmiddleware.GetServerTime(m); ok && !t.IsZero() {
		return t
	}
	return s.now()
}
