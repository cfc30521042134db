package gcsfs

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/internal/ufskind"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
	"millrace/ufs/ufstest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func suiteOf(c *testenv.Cloud) ufstest.Cloud {
	return ufstest.Cloud{
		Cloud: c, Opener: Open,
		Takes: func(path string) bool { return ufskind.GCS().CheckName(path) == nil },
		Links: func(target string) []ufstest.Marked {
			return []ufstest.Marked{
				{Name: "gcsfuse_symlink_target", Value: target},
				{Data: target, Name: "goog-reserved-file-is-symlink", Value: "true"},
				{Data: target, Name: "mode", Value: "0120777"},
			}
		},
		Tune: func(s ufs.Store, pageSize int) {
			b := s.(*store).bucket
			if b.PageSize = int32(pageSize); c.Emulator != nil {
				b.Pause = func(int, error) (time.Duration, error) { return 0, nil }
			}
		},
	}
}

func TestConformance(t *testing.T) {
	c := testenv.RealCloud("MILLRACE_TEST_GCS")
	if c == nil {
		c = testenv.StartFakeGCS(t)
	}
	suiteOf(c).Run(t)
	if c.Emulator == nil {
		return
	}
	for name, test := range map[string]func(*testing.T, *testenv.Cloud){"Folders": testFolders, "Classes": testClasses, "RenameKeepsAll": testRenameKeepsAll} {
		t.Run(name, func(t *testing.T) {
			defer c.Intercept(nil)
			test(t, c)
		})
	}
}

// A key file is exchanged for tokens, also after it was replaced, and a refusal names the permission.
func TestKeyFile(t *testing.T) {
	private, err := rsa.GenerateKey(rand.Reader, 2048)
	ufstest.Must(t, err)
	seen := make(chan string, 8)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if account, ok := strings.CutPrefix(r.URL.Path, "/token/"); ok {
			fmt.Fprintf(w, `{"access_token":%q,"expires_in":3600}`, account)
			return
		}
		if strings.HasSuffix(r.URL.Path, "/o") {
			seen <- r.Header.Get("Authorization") + " " + r.Header.Get("X-Goog-User-Project")
		}
		http.Error(w, `{"error":{"message":"no","errors":[{"reason":"forbidden"}]}}`, http.StatusForbidden)
	}))
	defer server.Close()
	file := filepath.Join(t.TempDir(), "key.json")
	write := func(account string) {
		key, err := json.Marshal(map[string]string{
			"type": "service_account", "client_email": account + "@example.test", "token_uri": server.URL + "/token/" + account,
			"private_key": string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(private)})),
		})
		if account == "broken" {
			key = key[:len(key)/2]
		}
		ufstest.Must(t, errors.Join(err, os.WriteFile(file, key, 0o600)))
	}
	cfg := ufs.Config{URI: "gs://bucket", Options: map[string]string{"endpoint": server.URL, "credentials_file": file, "user_project": "payer"}}
	write("broken")
	if _, err := Open(t.Context(), cfg); !errors.Is(err, errs.Invalid) || strings.Contains(err.Error(), "PRIVATE") {
		t.Errorf("with half a file: %v", err)
	}
	write("first")
	s, err := Open(t.Context(), cfg)
	ufstest.Must(t, err)
	defer s.Close()
	now := time.Now()
	s.(*store).bucket.Now = func() time.Time { return now }
	for _, step := range [][2]string{{"first", "first"}, {"broken", "first"}, {"second", "second"}} {
		write(step[0])
		now = now.Add(time.Minute)
		if _, err := s.Stat(t.Context(), ""); !errors.Is(err, errs.Permission) || !strings.Contains(err.Error(), "storage.objects.list") {
			t.Fatal(err)
		}
		if got := <-seen; got != "Bearer "+step[1]+" payer" {
			t.Errorf("%v: sent %q", step, got)
		}
	}
}

func TestPartsAreRemoved(t *testing.T) {
	w := suiteOf(testenv.StartFakeGCS(t)).Fixture(t).Writing(t, nil)
	b := w.Store.(*store).bucket
	b.WholeLimit = 10
	data := ufstest.Text(1, 400)
	w.Want(t, w.Create(t, "f", data), data)
	if err := w.Try(t.Context(), "f", ufs.Absent, data); !errors.Is(err, errs.Stale) {
		t.Errorf("over a file: %v", err)
	}
	if left, err := objstore.HasKeys(t.Context(), b, b.Key(ufs.TempPrefix), false); left || err != nil {
		t.Errorf("parts are left: %v, %v", left, err)
	}
}
