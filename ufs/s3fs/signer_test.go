package s3fs

import (
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"millrace/block"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/ufs"
)

// frontEnd is the endpoint of a proxy before target that rewrites the headers of
// requests, as those of caches and clouds do. The host stays what it was.
func frontEnd(t *testing.T, target string, rewrite func(http.Header)) string {
	t.Helper()
	transport := &http.Transport{DisableCompression: true}
	t.Cleanup(transport.CloseIdleConnections)
	return fakeEndpoint(t, func(w http.ResponseWriter, r *http.Request) {
		out := r.Clone(r.Context())
		out.URL.Scheme, out.URL.Host = "http", strings.TrimPrefix(target, "http://")
		out.RequestURI = ""
		rewrite(out.Header)
		resp, err := transport.RoundTrip(out)
		if err != nil {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		defer resp.Body.Close()
		maps.Copy(w.Header(), resp.Header)
		w.WriteHeader(resp.StatusCode)
		_, _ = io.Copy(w, resp.Body) // the reader may be gone
	})
}

// TestSignaturesHoldBehindFrontEnds has one that changes each header that the
// protocol leaves to proxies.
func TestSignaturesHoldBehindFrontEnds(t *testing.T) {
	server := testenv.StartS3(t)
	if err := server.CreateBucket(t.Context(), "bucket"); err != nil {
		t.Fatal(err)
	}
	if _, err := server.PutObject(t.Context(), "bucket", "k", strings.NewReader("data")); err != nil {
		t.Fatal(err)
	}
	options := server.Options(t)
	options[optEndpoint] = frontEnd(t, server.Endpoint, func(h http.Header) {
		h.Set("Accept-Encoding", "identity,gzip(gfe)")
		h.Set("User-Agent", "proxy")
		h.Del("If-Match") // as caches do that keep whole objects
		for name := range h {
			if strings.HasPrefix(name, "Amz-Sdk-") {
				h.Del(name)
			}
		}
	})
	s := hasty(openStore(t, ufs.Config{URI: "s3://bucket", Options: options}))
	info, err := s.Stat(t.Context(), "k")
	if err != nil {
		t.Fatal(err)
	}
	if got := collectAll(t, s, "", ufs.ListOptions{}); len(got) != 1 {
		t.Errorf("the list has %q", got)
	}
	for _, s.bucket.getter = range []*getter{s.bucket.getter, nil} {
		data, err := readAll(t, s, ufs.Object{Path: "k", Tag: info.Tag, Length: info.Size}, block.Extent{Length: info.Size})
		if err != nil || string(data) != "data" {
			t.Errorf("with the SDK alone: %v: %q, %v", s.bucket.getter == nil, data, err)
		}
	}
}

func TestNewSecretUnderTheSameKeyID(t *testing.T) {
	sign := func(s *signer, secret string) string {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/bucket/key", http.NoBody)
		must.OK(t, s.SignHTTP(t.Context(), aws.Credentials{AccessKeyID: "ID", SecretAccessKey: secret}, r, "UNSIGNED-PAYLOAD", "s3", defaultRegion, time.Unix(1e9, 0)))
		return r.Header.Get("Authorization")
	}
	used := newSigner()
	for _, secret := range []string{"old", "new", "old"} {
		if got, want := sign(used, secret), sign(newSigner(), secret); got != want {
			t.Errorf("with the %s secret: got %s, want %s", secret, got, want)
		}
	}
}
