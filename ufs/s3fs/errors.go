package s3fs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/smithy-go"

	"millrace/internal/errs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

// fail gives an error of the SDK its kind, and a text that a user can act on. ctx is the
// caller's own: a deadline of a part of the request does not count as the caller's.
func (b *bucket) fail(ctx context.Context, err error) *errs.Error {
	if cause := ctx.Err(); cause != nil {
		return errs.E(errs.KindOf(cause), "", "", cause)
	}
	if credentials, ok := errors.AsType[*credentialsError](err); ok {
		return errs.E(errs.Permission, "", "", credentials).
			WithHint("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or the option profile, credentials_file, access_key_env with secret_key_env, or anonymous=true")
	}
	if own, ok := errors.AsType[*errs.Error](err); ok { // of the limiter or the pages
		return errs.E(own.Kind, "", "", own)
	}
	response, ok := errors.AsType[*awshttp.ResponseError](err)
	if !ok || response.HTTPStatusCode() == 0 || errors.Is(err, objhttp.ErrStalled) || isCutOff(response) {
		return b.failWithout(err)
	}
	status := response.HTTPStatusCode()
	code, message := "", http.StatusText(status)
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		code = api.ErrorCode()
		if m := api.ErrorMessage(); m != "" {
			message = m
		}
	}
	kind, hint := b.classify(response, code)
	text := fmt.Sprintf("%s (HTTP %d", message, status)
	if code != "" && code != message {
		text += ", " + code
	}
	if id := response.ServiceRequestID(); id != "" {
		text += ", request " + id
	}
	cause := errors.New(text + ")")
	if code == codeNoSuchBucket {
		cause = objstore.NoBucket(cause)
	}
	return errs.E(kind, "", "", cause).WithHint(hint)
}

// isCutOff reports whether an answer whose status tells little broke off before its code. That of
// a TLS server to plain HTTP is of HTTP/1.0, and may end with a reset.
func isCutOff(response *awshttp.ResponseError) bool {
	_, broken := errors.AsType[*net.OpError](response)
	return response.HTTPStatusCode() == http.StatusBadRequest && response.Response.ProtoAtLeast(1, 1) && (broken || errors.Is(response, io.ErrUnexpectedEOF))
}

// classify returns the kind of an answer that is an error, and a hint.
func (b *bucket) classify(response *awshttp.ResponseError, code string) (errs.Kind, string) {
	kind, hint := classify(response.HTTPStatusCode(), code)
	if region := response.Response.Header.Get("X-Amz-Bucket-Region"); region != "" && kind == errs.Invalid {
		hint = "the bucket is in region " + region + ": set the option region"
	}
	if hint == "" && response.HTTPStatusCode() == http.StatusBadRequest {
		hint = b.badRequestHint(code)
	}
	return kind, hint
}

// badRequestHint guesses the cause of a 400 without details.
func (b *bucket) badRequestHint(code string) string {
	switch {
	case code == "KeyTooLongError":
		return "the server takes no key as long as this"
	case code == "InvalidBucketName":
		return "a bucket's name has 3 to 63 lower-case letters, digits, dots and hyphens"
	case strings.HasPrefix(b.Endpoint, "http://") && !strings.HasPrefix(code, "Invalid"):
		return "does the endpoint speak https? If the object is encrypted with SSE-C, set the option sse_c_key_file"
	default:
		return "if the object is encrypted with SSE-C, set the option sse_c_key_file"
	}
}

// failWithout classifies an error that came without an answer.
func (b *bucket) failWithout(err error) *errs.Error {
	var unwritten *smithy.SerializationError
	var params smithy.InvalidParamsError
	if errors.As(err, &unwritten) || errors.As(err, &params) {
		return errs.E(errs.Invalid, "", "", err)
	}
	// What the SDK puts in front, the operation and the URL, says nothing new.
	if operation, ok := errors.AsType[*smithy.OperationError](err); ok {
		err = operation.Unwrap()
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Unwrap()
	}
	hint := tlsHint(err)
	switch {
	case hint != "":
	case objhttp.TimedOut(err), errors.Is(err, objhttp.ErrStalled):
		hint = "the endpoint takes connections and does not answer: is it an S3 server, and is it healthy?"
	default:
		hint = "is the endpoint right, and can it be reached?"
	}
	if name := endpointVariable(b.Endpoint); name != "" {
		hint = "the environment variable " + name + " names this endpoint; " + hint
	}
	return errs.E(errs.Unavailable, "", "", fmt.Errorf("endpoint %s: %w", b.Endpoint, err)).WithHint(hint)
}

// endpointVariable returns the environment variable that the SDK takes an endpoint from; ""
// if it has another one, or none.
func endpointVariable(endpoint string) string {
	for _, name := range []string{"AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"} { // the first one counts
		if v := os.Getenv(name); v == endpoint { //nolint:forbidigo // as the SDK does
			return name
		} else if v != "" {
			break
		}
	}
	return ""
}

// codeNoSuchBucket is the code of an answer that says nothing about any object.
const codeNoSuchBucket = "NoSuchBucket"

// classify returns what a status and a code mean, and a hint.
func classify(status int, code string) (errs.Kind, string) {
	if isAboutKeys(code) {
		return errs.Permission, "check the access key and the secret key"
	}
	switch code {
	case codeNoSuchBucket:
		// The files are not gone: if a mistyped or vanished bucket counted as deleted files,
		// their cached bytes would be dropped.
		return errs.Unavailable, "the bucket does not exist: check its name, the endpoint and the region"
	case "NoSuchKey", "NotFound":
		return errs.NotFound, ""
	case "RequestTimeTooSkewed":
		return errs.Permission, "the clock of this host is wrong"
	case "SlowDown", "Throttling", "TooManyRequests", "RequestLimitExceeded":
		return errs.Throttled, ""
	case "SecondLevelDomainForbidden", "PathStyleDomainForbidden", "InvalidPathAccess":
		return errs.Invalid, "this server wants the bucket in the host's name: set the option path_style=false"
	case "InvalidObjectState":
		return errs.Archived, "the object is archived: restore it first"
	case "PermanentRedirect", "TemporaryRedirect", "AuthorizationHeaderMalformed", "IllegalLocationConstraintException":
		return errs.Invalid, "the bucket is in another region: set the option region"
	}
	switch status {
	case http.StatusNotFound:
		if code == "" || strings.HasPrefix(code, "NoSuch") {
			return errs.NotFound, ""
		}
		// Something else than the object is not there; to take that for the
		// object would make it look deleted.
		return errs.Unavailable, "is the endpoint an S3 server?"
	case http.StatusPreconditionFailed, http.StatusRequestedRangeNotSatisfiable:
		return errs.Stale, ""
	case http.StatusUnauthorized, http.StatusForbidden:
		return errs.Permission, "these credentials may not do this: check the keys, the bucket's policy, and whether the bucket wants requester_pays=true"
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return errs.Throttled, ""
	case http.StatusMovedPermanently, http.StatusTemporaryRedirect:
		return errs.Invalid, "the bucket is in another region: set the option region"
	}
	if status >= http.StatusInternalServerError || status < http.StatusBadRequest {
		return errs.Unavailable, ""
	}
	return errs.Invalid, ""
}
