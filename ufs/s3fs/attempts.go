package s3fs

import (
	"context"
	"errors"
	"net/http"
	"time"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/smithy-go"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

// repeat is objstore.Config.Repeat for attempts that return errors of the SDK.
func (b *bucket) repeat(ctx context.Context, attempt func() error, took func() (bool, error)) error {
	return b.Repeat(ctx, func() error { return b.failure(ctx, attempt()) }, took)
}

// failure classifies the error of one attempt, if there is one.
func (b *bucket) failure(ctx context.Context, raw error) error {
	if raw == nil || raw == objstore.ErrNoResult { //nolint:errorlint // as Repeat has it
		return raw
	}
	err := b.failChange(ctx, raw)
	if !isTransient(raw, err) {
		return err
	}
	return failureOf(raw, err)
}

func failureOf(raw, err error) *objstore.Failure {
	status, _ := statusOf(raw)
	f := &objstore.Failure{Err: err, Throttled: throttled(raw)}
	f.TurnedDown = objhttp.NotReached(raw) || status/100 == 4 || f.Throttled
	if response, ok := errors.AsType[*awshttp.ResponseError](raw); ok && response.Response != nil && response.Response.Response != nil {
		f.RetryAfter = objhttp.RetryAfter(response.Response.Header, time.Now())
	}
	return f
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

// failChange is fail for requests that change the bucket.
func (b *bucket) failChange(ctx context.Context, raw error) error {
	e := b.fail(ctx, raw)
	if ctx.Err() != nil {
		return e
	}
	status, code := statusOf(raw)
	if kind, hint := classifyChange(status, code); kind != errs.Unknown {
		e.Kind, e.Hint = kind, hint
	}
	if code == "NoSuchUpload" || code == "InvalidPart" {
		return objstore.UploadLost(e.Err)
	}
	return e
}

// classifyChange returns what an answer means to a writer, and a hint. It is
// errs.Unknown where that is the same as to a reader.
func classifyChange(status int, code string) (errs.Kind, string) {
	switch code {
	case "AccessDenied":
		return errs.Permission, "writing needs s3:PutObject, s3:DeleteObject and s3:AbortMultipartUpload, and s3:PutObjectTagging and " +
			"s3:PutObjectAcl to keep tags and an ACL: check the keys, " +
			"and whether the bucket's policy demands the option sse, sse_kms_key, storage_class, acl or tags"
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
