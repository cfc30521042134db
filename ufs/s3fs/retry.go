package s3fs

import (
	"crypto/x509"
	"errors"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"

	"millrace/internal/errs"
	"millrace/ufs/internal/objhttp"
	"millrace/ufs/internal/objstore"
)

// newRetryer asks pause how long to wait, as backoff says it.
func newRetryer(pause func(attempt int, err error) (time.Duration, error)) aws.Retryer {
	return retry.NewStandard(func(r *retry.StandardOptions) {
		r.MaxAttempts = objstore.MaxAttempts
		r.Backoff = retry.BackoffDelayerFunc(pause)
		r.Retryables = append([]retry.IsErrorRetryable{retry.IsErrorRetryableFunc(isFinal)}, r.Retryables...)
		r.Retryables = append(r.Retryables, retry.RetryableHTTPStatusCode{
			Codes: map[int]struct{}{http.StatusTooManyRequests: {}},
		})
	})
}

// isFinal forbids the retry of permanent failures, and of those that have already used up a
// timeout, as when a server accepts connections and does not answer.
func isFinal(err error) aws.Ternary {
	own, isOwn := errors.AsType[*errs.Error](err)
	if (isOwn && own.Kind == errs.Timeout) || errors.Is(err, objhttp.ErrStalled) || objhttp.TimedOut(err) || tlsHint(err) != "" {
		return aws.FalseTernary
	}
	return aws.UnknownTernary
}

func throttled(err error) bool {
	if (retry.ThrottleErrorCode{Codes: retry.DefaultThrottleErrorCodes}).IsErrorThrottle(err) == aws.TrueTernary {
		return true
	}
	var status interface{ HTTPStatusCode() int }
	return errors.As(err, &status) && objhttp.AsksForFewer(status.HTTPStatusCode())
}

// backoff is objstore.Backoff, also for the SDK's own retries.
func backoff(attempt int, err error) (time.Duration, error) {
	if _, ok := errors.AsType[*objstore.Failure](err); !ok {
		err = failureOf(err, err)
	}
	return objstore.Backoff(attempt, err)
}

// tlsHint says what to do about a server that cannot be spoken to safely, "" if that is not what happened.
func tlsHint(err error) string {
	hint := objhttp.TLSHint(err, "AWS_CA_BUNDLE")
	if _, ok := errors.AsType[x509.HostnameError](err); ok {
		hint += ", or path_style=true if it does not hold the bucket's"
	}
	return hint
}
