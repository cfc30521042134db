package testenv

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"io"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/sas"
)

// The names in the Cloud of StartAzurite.
const (
	AzureAccount   = "account"
	AzureContainer = "container"
	AzureKeyEnv    = "MILLRACE_TEST_AZURE_KEY"
	AzureSASEnv    = "MILLRACE_TEST_AZURE_SAS"
)

// StartAzurite starts an emulator of Azure Blob Storage. Its options name the account key, and Env also has a SAS.
func StartAzurite(tb testing.TB) *Cloud {
	tb.Helper()
	key := base64.StdEncoding.EncodeToString([]byte(rand.Text()))
	address, emulator := startEmulator(tb, Tool(tb, "azurite/node_modules/.bin/azurite-blob"), func(host, port string) []string {
		return []string{"--blobHost", host, "--blobPort", port, "--inMemoryPersistence", "--disableTelemetry", "--skipApiVersionCheck", "--silent"}
	}, "AZURITE_ACCOUNTS="+AzureAccount+":"+key)
	signer, err := azblob.NewSharedKeyCredential(AzureAccount, key)
	if err != nil {
		tb.Fatal(err)
	}
	all, err := sas.AccountSignatureValues{Permissions: "rwdlact", ResourceTypes: "sco", ExpiryTime: time.Now().Add(24 * time.Hour).UTC()}.SignWithSharedKey(signer)
	if err != nil {
		tb.Fatal(err)
	}
	token := all.Encode()
	if answer := ask(tb.Context(), emulator, http.MethodPut, "/"+AzureAccount+"/"+AzureContainer+"?restype=container&"+token, nil, ""); answer.Code != http.StatusCreated {
		tb.Fatalf("create the container: %d %s", answer.Code, answer.Body)
	}
	c := &Cloud{bucket: "az://" + AzureContainer, Emulator: "http://" + address + "/" + AzureAccount, Env: []string{AzureKeyEnv + "=" + key, AzureSASEnv + "=" + token}}
	c.Options = map[string]string{"account": AzureAccount, "account_key_env": AzureKeyEnv, "endpoint": c.serve(tb, azure{emulator, token}) + "/" + AzureAccount}
	return c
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
