package s3fs

import (
	"context"
	"maps"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"millrace/ufs/internal/objstore"
)

// signer signs the host, the content's type and MD5, and S3's own headers, which is what the protocol asks
// for, and no other: front ends and caches on the way rewrite Accept-Encoding,
// Range or conditions, and a signature over them would not hold. What they make
// of a request is seen in the answer, which is checked.
type signer struct{ last atomic.Pointer[secretSigner] }

// secretSigner signs with one secret. The SDK's signer caches its derived key by the access key ID
// and the day, so it would continue with a secret that was replaced.
type secretSigner struct {
	*v4.Signer

	secret string
}

var _ s3.HTTPSignerV4 = (*signer)(nil)

func newSigner() *signer { return &signer{} }

func (s *signer) with(secret string) *secretSigner {
	last := s.last.Load()
	if last == nil || last.secret != secret {
		last = &secretSigner{v4.NewSigner(func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true }), secret}
		s.last.Store(last)
	}
	return last
}

// SignHTTP adds the headers of the signature to r.
func (s *signer) SignHTTP(
	ctx context.Context, credentials aws.Credentials, r *http.Request, payloadHash, service, region string, at time.Time,
	options ...func(*v4.SignerOptions),
) error {
	all := r.Header
	r.Header = make(http.Header, len(all))
	for name, values := range all {
		if strings.HasPrefix(name, "X-Amz-") || name == objstore.TypeHeader || name == "Content-Md5" {
			r.Header[name] = values
		}
	}
	err := s.with(credentials.SecretAccessKey).SignHTTP(ctx, credentials, r, payloadHash, service, region, at, options...)
	maps.Copy(all, r.Header)
	r.Header = all
	return err
}
