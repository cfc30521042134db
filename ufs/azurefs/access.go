package azurefs

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/sas"

	"millrace/internal/errs"
	"millrace/ufs/internal/backend"
	"millrace/ufs/internal/objhttp"
)

// access is how requests are authorized: by at most one of key, sas and identity.
type access struct {
	key, sas *objhttp.Secret
	signer   *container.SharedKeyCredential // of key
	identity *identity
}

// findAccess takes the credentials from the options, the variables, or the identity of the host, in that order.
func findAccess(options map[string]string, a account, now func() time.Time) (c access, err error) {
	var anonymous bool
	var noKey, noSAS error
	c.key, noKey = objhttp.OptionSecret(options, "account_key", now)
	c.sas, noSAS = objhttp.OptionSecret(options, "sas_token", now)
	switch err := cmp.Or(noKey, noSAS, backend.BoolOption(options, "anonymous", &anonymous)); {
	case err != nil:
		return c, err
	case c.key != nil && c.sas != nil, anonymous && (c.key != nil || c.sas != nil):
		return c, errors.New("an account key, a SAS and anonymous exclude each other")
	case anonymous:
		return c, nil
	case c.key != nil || c.sas != nil:
	case a.key != "":
		c.key = objhttp.FixedSecret(a.key)
	case a.sas != "":
		c.sas = objhttp.FixedSecret(a.sas)
	default:
		c.identity = newIdentity()
	}
	switch {
	case c.key == nil && !objhttp.KeepsSecrets(a.endpoint):
		return c, fmt.Errorf("a token or a SAS is sent over https only, not to %s", a.endpoint)
	case c.key == nil:
	case a.name == "":
		return c, errors.New("an account key needs the option account")
	default:
		if c.signer, err = container.NewSharedKeyCredential(a.name, c.key.Value()); err != nil {
			return c, errors.New("the account key is not base64: copy it again from the account's access keys")
		}
	}
	return c, nil
}

// authorize adds a token or a SAS to a request. A key signs it before that, in the SDK.
func (c *access) authorize(req *http.Request) (*http.Request, error) {
	if c.sas == nil && c.identity == nil {
		return req, nil
	}
	ctx := req.Context()
	req = req.Clone(ctx)
	if c.sas != nil {
		token := sasOf(c.sas.Value())
		req.URL.RawQuery = strings.TrimPrefix(req.URL.RawQuery+"&"+token, "&")
		for _, name := range []string{copySourceHeader, renameSourceHeader} {
			if source := req.Header.Get(name); source != "" {
				req.Header.Set(name, source+"?"+token)
			}
		}
		return req, nil
	}
	bearer, err := c.identity.bearer(ctx)
	if req.Header.Set("Authorization", bearer); req.Header.Get(copySourceHeader) != "" {
		req.Header.Set(copySourceHeader+"-Authorization", bearer)
	}
	return req, err
}

// sasOf returns the query of a SAS, which people also copy with its "?" or its whole URL.
func sasOf(text string) string {
	if _, query, ok := strings.Cut(text, "?"); ok {
		text = query
	}
	values, _ := url.ParseQuery(strings.ReplaceAll(text, "+", "%2B")) // the server refuses what is left of a broken one
	return values.Encode()
}

// maxSource leaves room for a SAS in the 2 KiB of a source's URL.
const maxSource = 1400

// sourceURL returns the URL by which the server reads the source of a copy. A key does not authorize that, but a SAS of it does.
func (b *bucket) sourceURL(key string) (string, error) {
	address := b.blob(key).URL()
	if len(address) > maxSource {
		return "", errs.Errorf(errs.Unsupported, "the name is too long for a copy by the server")
	} else if b.access.signer == nil {
		return address, nil
	}
	b.access.renewKey()
	query, err := sas.BlobSignatureValues{
		ContainerName: b.name, BlobName: key, Permissions: "r", ExpiryTime: b.Now().Add(time.Hour).UTC(),
	}.SignWithSharedKey(b.access.signer)
	return address + "?" + query.Encode(), err
}

func (c *access) renewKey() {
	if c.key != nil {
		_ = c.signer.SetAccountKey(c.key.Value()) // one that is cut off leaves the old one in place
	}
}
