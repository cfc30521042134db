package s3

import (
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// The keys and the times of the examples in Amazon's documentation of signatures.
const (
	exampleKey    = "AKIAIOSFODNN7EXAMPLE"
	exampleSecret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
	exampleScope  = "/20130524/us-east-1/s3/aws4_request"
)

func exampleTime() time.Time { return time.Date(2013, 5, 24, 0, 0, 0, 0, time.UTC) }

func writeKeys(t *testing.T, text string, mode os.FileMode) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(file, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
	return file
}

func exampleKeys(t *testing.T) *keys {
	t.Helper()
	k, err := openKeys(writeKeys(t, "# who reads\n[default]\naws_access_key_id = "+exampleKey+"\naws_secret_access_key="+exampleSecret+"\nregion = x\n", 0o600), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func exampleRequest(t *testing.T, target string, headers ...string) *http.Request {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://examplebucket.s3.amazonaws.com"+target, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Set(name, value)
	}
	return r
}

// TestSignature checks the examples of Amazon's documentation, and what is to be refused of them.
func TestSignature(t *testing.T) {
	header := func(headers, value string) string {
		return "Authorization: AWS4-HMAC-SHA256 Credential=" + exampleKey + exampleScope + ",SignedHeaders=" + headers + ",Signature=" + value
	}
	const (
		payload = "X-Amz-Content-Sha256: " + emptyPayload
		date    = "X-Amz-Date: 20130524T000000Z"
		few     = "host;x-amz-content-sha256;x-amz-date"
		object  = "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
		list    = "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"
		query   = "/test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3%2Faws4_request" +
			"&X-Amz-Date=20130524T000000Z&X-Amz-Expires=86400&X-Amz-SignedHeaders=host&X-Amz-Signature="
		presigned = "aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404"
	)
	rangeHeader := "Range: bytes=0-9"
	withRange := header("host;range;x-amz-content-sha256;x-amz-date", object)
	for _, tc := range []struct {
		name    string
		target  string
		headers []string
		later   time.Duration
		want    string // code; empty: it is taken
	}{
		{"object", "/test.txt", []string{withRange, rangeHeader, payload, date}, 0, ""},
		{"subresource", "/?lifecycle", []string{header(few, "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543"), payload, date}, 0, ""},
		{"list", "/?max-keys=2&prefix=J", []string{header(few, list), payload, date}, 0, ""},
		{"presigned", query + presigned, nil, 23 * time.Hour, ""},
		{"just in time", "/test.txt", []string{withRange, rangeHeader, payload, date}, 15 * time.Minute, ""},
		{"late", "/test.txt", []string{withRange, rangeHeader, payload, date}, 16 * time.Minute, "RequestTimeTooSkewed"},
		{"early", "/test.txt", []string{withRange, rangeHeader, payload, date}, -16 * time.Minute, "RequestTimeTooSkewed"},
		{"presigned early", query + presigned, nil, -16 * time.Minute, "RequestTimeTooSkewed"},
		{"expired", query + presigned, nil, 25 * time.Hour, "AccessDenied"},
		{"another object", "/test2.txt", []string{withRange, rangeHeader, payload, date}, 0, "SignatureDoesNotMatch"},
		{"another range", "/test.txt", []string{withRange, "Range: bytes=0-10", payload, date}, 0, "SignatureDoesNotMatch"},
		{"another list", "/?max-keys=3&prefix=J", []string{header(few, list), payload, date}, 0, "SignatureDoesNotMatch"},
		{"longer", strings.Replace(query, "86400", "86401", 1) + presigned, nil, 0, "SignatureDoesNotMatch"},
		{"another key", "/test.txt", []string{strings.Replace(withRange, "AKIA", "AKIB", 1), rangeHeader, payload, date}, 0, "InvalidAccessKeyId"},
		{"nothing", "/test.txt", nil, 0, "AccessDenied"},
		{"no date", "/test.txt", []string{withRange, payload}, 0, "AuthorizationHeaderMalformed"},
		{"no host", "/test.txt", []string{header("x-amz-date", object), payload, date}, 0, "AuthorizationHeaderMalformed"},
		{"version 2", "/test.txt", []string{"Authorization: AWS AKIA:x"}, 0, codeInvalidRequest},
		{"version 2 in an old URL", "/test.txt?AWSAccessKeyId=x&Signature=y&Expires=1", nil, 0, codeAccessDenied},
		{"basic", "/test.txt", []string{"Authorization: Basic eDp5"}, 0, codeInvalidRequest},
		{"half a URL", "/test.txt?X-Amz-Signature=" + presigned, nil, 0, "AuthorizationQueryParametersError"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := exampleRequest(t, tc.target, tc.headers...)
			_, err := exampleKeys(t).check(r, &target{query: r.URL.Query()}, exampleTime().Add(tc.later))
			got := ""
			if err != nil {
				got = apiErrorOf(err).code
				if strings.Contains(err.Error(), exampleSecret) || strings.Contains(err.Error(), object) {
					t.Errorf("the error tells a secret: %v", err)
				}
			}
			if got != tc.want {
				t.Errorf("got %q (%v), want %q", got, err, tc.want)
			}
		})
	}
}

func TestKeysFile(t *testing.T) {
	for text, want := range map[string]string{
		"":                                    "has no aws_access_key_id",
		"aws_access_key_id = a":               "line 1",
		"[a]\naws_access_key_id = hidden":     "line 1 wants both",
		"[a]\nhidden":                         "line 2",
		"[a]\naws_secret_access_key = hidden": "line 1 wants both",
	} {
		_, err := openKeys(writeKeys(t, text, 0o600), slog.New(slog.DiscardHandler))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
	var log strings.Builder
	file := writeKeys(t, "[a]\naws_access_key_id = a\naws_secret_access_key = hidden\n[b]\naws_access_key_id = b\naws_secret_access_key = hidden2\n", 0o644)
	k, err := openKeys(file, slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(log.String(), "chmod 600") || strings.Contains(log.String(), "hidden") {
		t.Errorf("log: %s", log.String())
	}
	if s, ok := k.secret("b"); !ok || s != "hidden2" {
		t.Error("the second key is not known")
	}
	// The file is replaced, damaged, and repaired.
	const newKey = "[a]\naws_access_key_id = c\naws_secret_access_key = hidden3\n"
	for _, text := range []string{newKey, "[a", newKey} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		k.checked = time.Time{}
		if _, ok := k.secret("a"); ok {
			t.Error("an old key is still good")
		}
		if _, ok := k.secret("c"); ok != (text == newKey) {
			t.Errorf("with %q, the new key is good: %v", text, ok)
		}
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	k.checked = time.Time{}
	if _, ok := k.secret("c"); ok {
		t.Error("a key outlasts its file")
	}
}

func TestEncode(t *testing.T) {
	for s, want := range map[string]string{"a/b c+d%~é": "a/b%20c%2Bd%25~%C3%A9", "plain-._~/": "plain-._~/"} {
		if got := encode(s, true); got != want {
			t.Errorf("encode(%q) = %q, want %q", s, got, want)
		}
		if back, err := url.PathUnescape(encode(s, false)); back != s || err != nil {
			t.Errorf("%q comes back as %q, %v", s, back, err)
		}
	}
}
