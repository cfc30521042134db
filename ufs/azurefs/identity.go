package azurefs

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"

	"millrace/internal/errs"
)

const (
	// A token is renewed so long before it ends, with so long a pause after each attempt.
	renewBefore, renewPause = 5 * time.Minute, 10 * time.Second
	renewTimeout            = time.Minute
)

// identity gets tokens from Entra ID. It renews them in the background, so no request waits while one is valid.
type identity struct {
	source func() (azcore.TokenCredential, error)

	mu      sync.Mutex
	token   azcore.AccessToken
	asked   time.Time
	renewal *renewal // nil unless one is under way
}

// renewal is one request for a token.
type renewal struct {
	cancel context.CancelFunc
	done   chan struct{}
	token  azcore.AccessToken
	err    error
}

func newIdentity() *identity {
	return &identity{source: sync.OnceValues(func() (azcore.TokenCredential, error) { return azidentity.NewDefaultAzureCredential(nil) })}
}

// bearer returns the value of the header Authorization; "" for a nil identity.
func (id *identity) bearer(ctx context.Context) (string, error) {
	if id == nil {
		return "", nil
	}
	token, r := id.current(ctx)
	if r == nil || time.Until(token.ExpiresOn) > 0 {
		return "Bearer " + token.Token, nil
	}
	select {
	case <-r.done:
	case <-ctx.Done():
		return "", ctx.Err()
	}
	if r.err != nil {
		return "", errs.Errorf(errs.Permission, "no credentials: %s", strings.Join(strings.Fields(r.err.Error()), " ")).
			WithHint("run `az login`, give this host an identity, set AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN, or use anonymous=true")
	}
	return "Bearer " + r.token.Token, nil
}

// current returns the token, and the renewal that is under way if one is due.
func (id *identity) current(ctx context.Context) (azcore.AccessToken, *renewal) {
	id.mu.Lock()
	defer id.mu.Unlock()
	left := time.Until(id.token.ExpiresOn)
	if id.renewal == nil && (left < renewPause || left < renewBefore && time.Since(id.asked) > renewPause) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), renewTimeout)
		id.asked, id.renewal = time.Now(), &renewal{cancel: cancel, done: make(chan struct{})}
		go id.renew(ctx, id.renewal)
	}
	return id.token, id.renewal
}

func (id *identity) renew(ctx context.Context, r *renewal) {
	defer close(r.done)
	defer r.cancel()
	source, err := id.source()
	if r.err = err; err == nil {
		r.token, r.err = source.GetToken(ctx, policy.TokenRequestOptions{Scopes: []string{"https://storage.azure.com/.default"}})
	}
	id.mu.Lock()
	defer id.mu.Unlock()
	if id.renewal = nil; r.err == nil {
		id.token = r.token
	}
}

// close ends the renewal that is under way. It does nothing for nil.
func (id *identity) close() {
	if id == nil {
		return
	}
	id.mu.Lock()
	r := id.renewal
	id.mu.Unlock()
	if r != nil {
		r.cancel()
		<-r.done
	}
}
