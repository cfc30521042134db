package s3fs

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"millrace/internal/errs"
	"millrace/ufs"
)

var _ ufs.BatchRemover = (*Store)(nil)

// RemoveFiles implements ufs.BatchRemover with one DeleteObjects.
func (s *Store) RemoveFiles(ctx context.Context, dir string, files []ufs.Object) ([]bool, error) {
	removed, err := s.removeFiles(ctx, dir, files)
	return removed, errs.Wrap(err, "remove files in", s.name(dir))
}

func (s *Store) removeFiles(ctx context.Context, dir string, files []ufs.Object) ([]bool, error) {
	if len(files) > ufs.MaxBatch {
		return nil, errs.E(errs.Invalid, "", "", fmt.Errorf("%d files, at most %d are allowed", len(files), ufs.MaxBatch))
	}
	var paths []string
	var objects []types.ObjectIdentifier
	for _, f := range files {
		if err := ufs.CheckChange(s.writable, f.Path); err != nil {
			return nil, err
		}
		if above, _ := ufs.Split(f.Path); above != dir {
			return nil, errs.E(errs.Invalid, "", "", fmt.Errorf("%q is not in this directory", f.Path))
		}
		if !survivesXML(s.key(f.Path)) {
			continue
		}
		o := types.ObjectIdentifier{Key: aws.String(s.key(f.Path))}
		if _, strong := strongTag(f.Tag); strong {
			o.ETag = aws.String(`"` + f.Tag + `"`)
		}
		paths, objects = append(paths, f.Path), append(objects, o)
	}
	removed := make([]bool, len(files))
	if len(objects) == 0 {
		return removed, nil
	}
	var deleted map[string]bool
	err := s.removing(ctx, dir, paths, false, func() error {
		return s.repeat(ctx, func() (err error) {
			deleted, err = s.deleteObjects(ctx, objects)
			return err
		}, nil)
	})
	if err != nil {
		return nil, err
	}
	for i, f := range files {
		removed[i] = deleted[s.key(f.Path)]
	}
	return removed, nil
}

// survivesXML reports whether a key is sure to reach the server unchanged in a document.
// Bytes that XML cannot hold are replaced, and parsers trim spaces, which names another object.
func survivesXML(key string) bool {
	return key == strings.TrimSpace(key) && !strings.ContainsFunc(key, func(r rune) bool {
		return unicode.IsControl(r) || r == utf8.RuneError || r == 0xFFFE || r == 0xFFFF
	})
}

// deleteObjects is a single attempt. It returns the keys that the answer names as deleted,
// and only these are known to be: an answer may begin with 200 and then break off.
func (s *Store) deleteObjects(ctx context.Context, objects []types.ObjectIdentifier) (map[string]bool, error) {
	in := &s3.DeleteObjectsInput{Bucket: &s.bucket, RequestPayer: s.payer, Delete: &types.Delete{Objects: objects}}
	out, err := s.client.DeleteObjects(ctx, in, single(nil), s3.WithAPIOptions(withContentMD5))
	if err != nil {
		return nil, err
	}
	deleted := make(map[string]bool, len(out.Deleted))
	for _, d := range out.Deleted {
		deleted[aws.ToString(d.Key)] = true
	}
	for _, e := range out.Errors {
		delete(deleted, aws.ToString(e.Key))
	}
	return deleted, nil
}

// withContentMD5 sends Content-MD5 in place of the SDK's CRC32. Every server takes the
// former; some insist on it, and some refuse the latter.
func withContentMD5(stack *middleware.Stack) error {
	_, err := stack.Finalize.Remove("AWSChecksum:ComputeInputPayloadChecksum")
	return errors.Join(err, smithyhttp.AddContentChecksumMiddleware(stack))
}
