package testenv

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/sas"
)

// The variables in the Env of Azurite. Its options name the account key.
const (
	AzureKeyEnv = "MILLRACE_TEST_AZURE_KEY"
	AzureSASEnv = "MILLRACE_TEST_AZURE_SAS"
)

const azurite = "azurite/node_modules/.bin/azurite-blob"

// StartAzurite starts an emulator of Azure Blob Storage.
func StartAzurite(tb testing.TB) *Cloud {
	tb.Helper()
	return startCloud(tb, azurite, LaunchAzurite)
}

// LaunchAzurite is StartAzurite outside tests, without a proxy. The caller stops it.
func LaunchAzurite(ctx context.Context, dir string) (*Emulator, error) {
	const account, container = "account", "/account/container"
	key := base64.StdEncoding.EncodeToString([]byte(rand.Text()))
	signer, err := azblob.NewSharedKeyCredential(account, key)
	if err != nil {
		return nil, err
	}
	all, err := sas.AccountSignatureValues{Permissions: "rwdlact", ResourceTypes: "sco", ExpiryTime: time.Now().Add(24 * time.Hour).UTC()}.SignWithSharedKey(signer)
	if err != nil {
		return nil, err
	}
	e, err := launchEmulator(ctx, azurite, dir, func(host, port string) []string {
		return []string{"--blobHost", host, "--blobPort", port, "--inMemoryPersistence", "--disableTelemetry", "--skipApiVersionCheck", "--silent"}
	}, "AZURITE_ACCOUNTS="+account+":"+key)
	if err != nil {
		return nil, err
	}
	token := all.Encode()
	e.URI, e.Env = "az://container", []string{AzureKeyEnv + "=" + key, AzureSASEnv + "=" + token}
	e.Options = func(url string) map[string]string {
		return map[string]string{"account": account, "account_key_env": AzureKeyEnv, "endpoint": url + "/" + account}
	}
	e.download = func(key string) string { return container + "/" + url.PathEscape(key) + "?" + token }
	e.upload = func(key string) (string, string) { return http.MethodPut, e.download(key) }
	e.amend = func(emulator http.Handler) http.Handler { return azure{emulator, token} }
	return e.orStop(e.do(ctx, http.MethodPut, e.URL+container+"?restype=container&"+token, http.Header{}, nil, 0, io.Discard))
}

// azure adds Put Blob From URL and Put Block From URL to Azurite.
type azure struct {
	emulator http.Handler
	sas      string
}

func (a azure) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	from := r.Header.Get("X-Ms-Copy-Source")
	if from == "" {
		a.emulator.ServeHTTP(w, r)
		return
	}
	header := http.Header{"If-Match": r.Header["X-Ms-Source-If-Match"], "X-Ms-Range": r.Header["X-Ms-Source-Range"]}
	source := ask(r.Context(), a.emulator, http.MethodGet, from, header, "") // with no credentials but those in its URL
	if source.Code/100 != 2 {
		w.Header().Set("X-Ms-Error-Code", "CannotVerifyCopySource")
		w.WriteHeader(source.Code)
		return
	}
	maps.DeleteFunc(r.Header, func(name string, _ []string) bool {
		return strings.HasPrefix(name, "X-Ms-Copy-Source") || strings.HasPrefix(name, "X-Ms-Source-") || name == "Authorization"
	})
	if !r.URL.Query().Has("sig") {
		r.URL.RawQuery += "&" + a.sas
	}
	r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(source.Body.Bytes())), int64(source.Body.Len())
	a.emulator.ServeHTTP(w, r)
}
