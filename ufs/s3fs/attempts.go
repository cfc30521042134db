package s3fs

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/smithy-go"

	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

// repeat makes attempts of a request that changes the bucket, and classifies the error
// of the last one. The SDK's retries would not do: a failed attempt may have had its
// effect, and its repetition then fails the condition. From the first such attempt on,
// took is asked whether the effect is there, unless it is nil.
func (s *Store) repeat(ctx context.Context, attempt func() error, took func() (bool, error)) error {
	failed, unanswered := false, false
	for n := 1; ; n++ {
		raw := attempt()
		if raw == nil {
			return nil
		}
		err := s.failChange(ctx, raw)
		again := isTransient(raw, err)
		if again {
			failed, unanswered = true, unanswered || !turnedDown(raw)
		}
		last := !again || n == maxAttempts
		if took != nil && failed && (last || !throttled(raw)) {
			done, unknown := took()
			switch {
			case done:
				return nil
			case !unanswered:
			case unknown != nil:
				return backend.Unconfirmed(unknown)
			case isConflict(err):
				return ufs.ErrOvertaken
			case last:
				return backend.Unconfirmed(err)
			}
		}
		if last {
			return err
		}
		pause, err := s.pause(n, raw)
		if err != nil {
			return err
		}
		if err := wait.For(ctx, pause); err != nil {
			return err
		}
	}
}

// isConflict reports whether an object is not the version that a request was meant for.
func isConflict(err error) bool { return errors.Is(err, errs.Stale) || errors.Is(err, errs.NotFound) }

// turnedDown reports whether the server has said that it did nothing, or was not reached.
func turnedDown(raw error) bool {
	if op, ok := errors.AsType[*net.OpError](raw); ok && op.Op == "dial" {
		return true
	}
	status, _ := statusOf(raw)
	return status/100 == 4 || throttled(raw)
}

// isTransient reports whether another attempt may go better than the one that failed with
// raw, which is classified as err.
func isTransient(raw, err error) bool {
	if _, own := errors.AsType[*errs.Error](raw); own || tlsHint(raw) != "" {
		return false // of the body, of the limiter, or of a request that had its own attempts
	}
	if _, code := statusOf(raw); code == codeNoSuchBucket || errors.Is(err, ufs.ErrUploadLost) {
		return false
	}
	kind := errs.KindOf(err)
	return kind == errs.Unavailable || kind == errs.Throttled
}

// statusOf returns the HTTP status and S3's code of an error of the SDK, if it has them.
func statusOf(err error) (status int, code string) {
	if response, ok := errors.AsType[*awshttp.ResponseError](err); ok {
		status = response.HTTPStatusCode()
	}
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		code = api.ErrorCode()
	}
	return status, code
}

// failChange is fail for requests that change the bucket. Its error names neither
// operation nor path, which the methods of ufs.Writer add.
func (s *Store) failChange(ctx context.Context, raw error) error {
	err := s.fail(ctx, "", "-", raw) // any path but the root
	e, ok := errors.AsType[*errs.Error](err)
	if !ok {
		return err
	}
	e.Path = ""
	if ctx.Err() != nil {
		return e
	}
	status, code := statusOf(raw)
	if kind, hint := classifyChange(status, code); kind != errs.Unknown {
		e.Kind, e.Hint = kind, hint
	}
	if code == "NoSuchUpload" || code == "InvalidPart" {
		return uploadLost(e.Err)
	}
	return e
}

func uploadLost(cause error) error {
	return errs.E(errs.Unavailable, "", "", fmt.Errorf("%w: %w", ufs.ErrUploadLost, cause))
}

// classifyChange returns what an answer means to a writer, and a hint. It is
// errs.Unknown where that is the same as to a reader.
func classifyChange(status int, code string) (errs.Kind, string) {
	switch code {
	case "AccessDenied":
		return errs.Permission, "writing needs s3:PutObject, s3:DeleteObject and s3:AbortMultipartUpload: check the keys, and whether the bucket's policy demands the option sse, sse_kms_key, storage_class, acl or tags"
	case "QuotaExceeded", "XMinioAdminBucketQuotaExceeded":
		return errs.NoSpace, "the bucket's quota is used up"
	case "RequestTimeout", "IncompleteBody", "BadDigest", "XAmzContentChecksumMismatch":
		return errs.Unavailable, "the bytes did not reach the server as they were sent"
	case "ExistingObjectIsDirectory", "XMinioObjectExistsAsDirectory":
		return errs.IsDir, ""
	case "ObjectParentIsFile", "XMinioParentIsObject":
		return errs.NotDir, ""
	case "ErrDirectoryNotEmpty":
		return errs.NotEmpty, ""
	case "EntityTooSmall", "EntityTooLarge", "MetadataTooLarge":
		return errs.Invalid, ""
	// A completion or a copy may have these in an answer that began with 200.
	case "PreconditionFailed":
		status = http.StatusPreconditionFailed
	case "ConditionalRequestConflict":
		status = http.StatusConflict
	case "NotImplemented":
		status = http.StatusNotImplemented
	}
	switch status {
	case http.StatusPreconditionFailed:
		return errs.Stale, "somebody else has made, changed or removed the file"
	case http.StatusConflict:
		return errs.Unavailable, hintConflict
	case http.StatusNotImplemented, http.StatusMethodNotAllowed:
		return errs.Unsupported, ""
	case http.StatusInsufficientStorage:
		return errs.NoSpace, "the server's disks are full"
	default:
		return errs.Unknown, ""
	}
}

const hintConflict = "somebody else is changing the same object: try again"
