package s3fs

import (
	"context"
	"net/http"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// signing is what one attempt is signed with.
type signing struct{ keys *heldKeys }

type signingKey struct{}

// Retrieve returns the credentials to sign with, to the SDK.
func (k *keys) Retrieve(ctx context.Context) (aws.Credentials, error) {
	held, err := k.take(ctx)
	if err != nil {
		return aws.Credentials{}, err
	}
	if s, ok := ctx.Value(signingKey{}).(*signing); ok {
		s.keys = held
	}
	return held.Credentials, nil
}

// signAnew repeats an attempt that was refused for its keys, when others are found:
// once with those that were put in their place, and once more with those that
// worked before, in case the new ones are not whole yet.
func (k *keys) signAnew(stack *middleware.Stack) error {
	return stack.Finalize.Insert(middleware.FinalizeMiddlewareFunc("MillraceSignAnew",
		func(ctx context.Context, in middleware.FinalizeInput, next middleware.FinalizeHandler) (
			out middleware.FinalizeOutput, metadata middleware.Metadata, err error,
		) {
			for again := 2; ; again-- {
				made := handedOver(ctx) // before the SDK was asked, with keys of its own
				var s signing
				attempt := in
				if req, ok := in.Request.(*smithyhttp.Request); ok {
					attempt.Request = req.Clone()
				}
				out, metadata, err = next.HandleFinalize(context.WithValue(ctx, signingKey{}, &s), attempt)
				if made != nil {
					s.keys = made.keys
				}
				if err == nil {
					s.keys.accept()
				}
				refused, sure := refusesKeys(err)
				if again == 0 || !refused || s.keys == nil || !k.replaced(ctx, s.keys, sure) {
					return out, metadata, err
				}
			}
		}), (*retry.Attempt)(nil).ID(), middleware.After)
}

// refusesKeys reports whether an answer may mean that the keys are not good any
// more. sure says that it means that; the answer to a HEAD has no text to say so.
func refusesKeys(err error) (refused, sure bool) {
	status, code := statusOf(err)
	sure = isAboutKeys(code)
	return sure || status == http.StatusBadRequest || status == http.StatusUnauthorized || status == http.StatusForbidden, sure
}

// isAboutKeys reports whether a code says that the keys are not, or no longer,
// those of anybody.
func isAboutKeys(code string) bool {
	switch code {
	case "InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken", // Amazon's
		"TokenRefreshRequired", "ExpiredTokenException", "InvalidClientTokenId", "UnrecognizedClientException", "NotSignedUp",
		"XAdminUserNotFound", "InvalidTokenId", "InvalidSecurityToken", "SecurityTokenExpired", "InvalidSecurity": // those of other servers
		return true
	default:
		return false
	}
}
