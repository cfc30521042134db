package s3fs

import (
	"context"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// signer signs the host, the content's type and MD5, and S3's own headers, which is what the protocol asks
// for, and no other: front ends and caches on the way rewrite Accept-Encoding,
// Range or conditions, and a signature over them would not hold. What they make
// of a request is seen in the answer, which is checked.
type signer struct{ next *v4.Signer }

var _ s3.HTTPSignerV4 = signer{}

func newSigner() signer {
	return signer{next: v4.NewSigner(func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true })}
}

// SignHTTP adds the headers of the signature to r.
func (s signer) SignHTTP(
	ctx context.Context, credentials aws.Credentials, r *http.Request, payloadHash, service, region string, at time.Time,
	options ...func(*v4.SignerOptions),
) error {
	all := r.Header
	r.Header = make(http.Header, len(all))
	for name, values := range all {
		if strings.HasPrefix(name, "X-Amz-") || name == typeHeader || name == "Content-Md5" {
			r.Header[name] = values
		}
	}
	err := s.next.SignHTTP(ctx, credentials, r, payloadHash, service, region, at, options...)
	maps.Copy(all, r.Header)
	r.Header = all
	return err
}
