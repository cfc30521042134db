package azurefs

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"

	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/ufstest"
)

// setVariables replaces those of Azure's tools.
func setVariables(t *testing.T, variables ...string) {
	t.Helper()
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AZURE_") {
			t.Setenv(name, "")
		}
	}
	for _, variable := range variables {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv("AZURE_STORAGE_"+name, value)
	}
}

func TestAccounts(t *testing.T) {
	const key = "a2V5"
	for _, tc := range []struct {
		uri, option, variable, want string
	}{
		{"az://data", "account=one", "", "https://one.blob.core.windows.net identity"},
		{"az://data", "", "ACCOUNT=one", "https://one.blob.core.windows.net identity"},
		{"abfss://data@one.dfs.core.chinacloudapi.cn/p", "", "SAS_TOKEN=sig=1", "https://one.blob.core.chinacloudapi.cn SAS"},
		{"abfs://data@one", "", "KEY=" + key, "https://one.blob.core.windows.net key"},
		{"az://data", "", "CONNECTION_STRING=DefaultEndpointsProtocol=https;AccountName=one;AccountKey=" + key + ";EndpointSuffix=core.usgovcloudapi.net", "https://one.blob.core.usgovcloudapi.net key"},
		{"az://data", "", "CONNECTION_STRING=BlobEndpoint=https://one.blob.core.windows.net/;SharedAccessSignature=sv=1&sig=2", "https://one.blob.core.windows.net SAS"},
		{"az://data", "account=two", "CONNECTION_STRING=AccountName=one;AccountKey=" + key, "https://two.blob.core.windows.net identity"},
		{"abfs://data@two", "", "SERVICE_ENDPOINT=https://one.blob.core.windows.net", "https://two.blob.core.windows.net identity"},
		{"abfs://data@one", "endpoint=https://one.test/?sig=s3cret", "", "without a query"},
		{"az://data", "", "", "set the option account"},
		{"az://one.blob.core.windows.net/data", "", "", "want az://CONTAINER"},
		{"abfs://data@one", "account=two", "", "different accounts"},
		{"abfs://data@one", "endpoint=http://example.test", "", "over https only"},
		{"abfs://data@one", "", "KEY=s3cret!", "not base64"},
		{"abfs://data@one", "account_key_env=s3cret", "", "variable that is set"},
		{"abfs://data@one", "storage_class=Archive", "", "want Hot, Cool or Cold"},
	} {
		setVariables(t, tc.variable)
		options := map[string]string{}
		if name, value, ok := strings.Cut(tc.option, "="); ok {
			options[name] = value
		}
		s, err := Open(t.Context(), ufs.Config{URI: tc.uri, Options: options})
		got := fmt.Sprint(err)
		if err == nil {
			b := s.(*store).bucket
			got = b.Endpoint + " " + map[bool]string{b.access.key != nil: "key", b.access.sas != nil: "SAS", b.access.identity != nil: "identity"}[true]
		}
		if !strings.Contains(got, tc.want) || strings.Contains(got, "s3cret") {
			t.Errorf("%+v: %s", tc, got)
		}
	}
}

func testFilesAreReadAgain(t *testing.T, c *testenv.Cloud) {
	t.Helper()
	f := suiteOf(c).Fixture(t)
	sas := os.Getenv(testenv.AzureSASEnv)
	for option, values := range map[string][2]string{
		"account_key_file": {"d3JvbmdrZXk=", os.Getenv(testenv.AzureKeyEnv)},
		"sas_token_file":   {strings.Replace(sas, "sig=", "sig=d3Jvbmc", 1), "https://account.blob.core.windows.net/container?" + sas},
	} {
		file := filepath.Join(t.TempDir(), "secret")
		ufstest.Must(t, os.WriteFile(file, []byte(values[0]), 0o600))
		w := f.Writing(t, map[string]string{"account_key_env": "", option: file})
		if err := w.Try(t.Context(), option, ufs.Absent, "x"); !errors.Is(err, errs.Permission) || strings.Contains(err.Error(), "d3Jvbm") {
			t.Errorf("with a wrong %s: %v", option, err)
		}
		ufstest.Must(t, os.WriteFile(file, []byte(values[1]+"\r\n"), 0o600))
		w.Store.(*store).bucket.Now = func() time.Time { return time.Now().Add(time.Minute) }
		info, err := w.Rename(t.Context(), w.Create(t, "new", "x"), ufstest.NewDraft(option), ufs.Absent)
		ufstest.Must(t, err)
		w.Want(t, info, "x")
	}
}

// tokens lasts so long, or fails if that is 0.
type tokens struct {
	issued int
	last   time.Duration
}

func (s *tokens) GetToken(context.Context, policy.TokenRequestOptions) (azcore.AccessToken, error) {
	if s.last == 0 {
		return azcore.AccessToken{}, errors.New("nobody is\n\tlogged in")
	}
	s.issued++
	return azcore.AccessToken{Token: fmt.Sprint("token", s.issued), ExpiresOn: time.Now().Add(s.last)}, nil
}

func TestTokensAreRenewedAndRefusalsExplained(t *testing.T) {
	setVariables(t)
	seen := make(chan string, 8)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen <- r.Header.Get("Authorization")
		w.Header().Set("X-Ms-Error-Code", "AuthorizationPermissionMismatch")
		w.WriteHeader(http.StatusForbidden)
	}))
	defer server.Close()
	s, err := Open(t.Context(), ufs.Config{URI: "abfss://data@one", Options: map[string]string{"endpoint": server.URL}})
	ufstest.Must(t, err)
	defer s.Close()
	source, id := &tokens{}, s.(*store).bucket.access.identity
	id.source = func() (azcore.TokenCredential, error) { return source, nil }
	if err := ufs.Ready(t.Context(), s); !errors.Is(err, errs.Permission) || !strings.Contains(err.Error(), "nobody is logged in") {
		t.Errorf("without a token: %v", err)
	}
	for _, step := range []struct {
		last time.Duration
		want string
	}{{time.Minute, "token1"}, {0, "token1"}, {time.Hour, "token2"}, {time.Hour, "token2"}} {
		source.last, id.asked = step.last, time.Time{}
		if _, r := id.current(t.Context()); r != nil {
			<-r.done
		}
		_, err := s.Stat(t.Context(), "")
		if !errors.Is(err, errs.Permission) || !strings.Contains(err.Error(), "Storage Blob Data Reader, or the permission l") {
			t.Fatal(err)
		}
		if got := <-seen; got != "Bearer "+step.want {
			t.Errorf("%+v: sent %q", step, got)
		}
	}
}

// hanging gives one token, and then does not answer.
type hanging struct{ calls atomic.Int32 }

func (s *hanging) GetToken(ctx context.Context, _ policy.TokenRequestOptions) (azcore.AccessToken, error) {
	if s.calls.Add(1) == 1 {
		return azcore.AccessToken{Token: "first", ExpiresOn: time.Now().Add(time.Hour)}, nil
	}
	<-ctx.Done()
	return azcore.AccessToken{}, ctx.Err()
}

func TestNoRequestWaitsForARenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := &hanging{}
		id := &identity{source: func() (azcore.TokenCredential, error) { return source, nil }}
		defer id.close()
		for _, pause := range []time.Duration{0, 56 * time.Minute, time.Second, 2 * time.Minute} {
			time.Sleep(pause)
			began := time.Now()
			if got, err := id.bearer(t.Context()); got != "Bearer first" || err != nil || time.Since(began) > 0 {
				t.Errorf("%q, %v after %v", got, err, time.Since(began))
			}
		}
		if synctest.Wait(); source.calls.Load() != 3 {
			t.Errorf("%d requests for a token, want 3", source.calls.Load())
		}
	})
}
