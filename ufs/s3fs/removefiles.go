package s3fs

import (
	"context"
	"errors"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"millrace/ufs/internal/objstore"
)

// DeleteMany implements objstore.BatchDeleter with one DeleteObjects.
func (b *bucket) DeleteMany(ctx context.Context, objects []objstore.Object) (deleted map[string]bool, err error) {
	var named []types.ObjectIdentifier
	for _, o := range objects {
		id := types.ObjectIdentifier{Key: &o.Key}
		if tag, strong := objstore.StrongTag(o.ETag); strong {
			id.ETag = aws.String(`"` + tag + `"`)
		}
		if survivesXML(o.Key) {
			named = append(named, id)
		}
	}
	if len(named) > 0 {
		err = b.repeat(ctx, func() (err error) {
			deleted, err = b.deleteObjects(ctx, named)
			return err
		}, nil)
	}
	return deleted, err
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
func (b *bucket) deleteObjects(ctx context.Context, objects []types.ObjectIdentifier) (map[string]bool, error) {
	in := &s3.DeleteObjectsInput{Bucket: &b.name, RequestPayer: b.payer, Delete: &types.Delete{Objects: objects}}
	out, err := b.client.DeleteObjects(ctx, in, single(nil), s3.WithAPIOptions(withContentMD5))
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
