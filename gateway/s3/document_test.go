package s3

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"millrace/client"
	"millrace/gateway/judge/judgetest"
	"millrace/internal/testmode"
)

const (
	deleteTarget   = "/b?delete"
	completeTarget = "/b/k?uploadId=u"
)

// writingGateway has the key "A", and an upload "u" of b/k without parts. It is not run.
func writingGateway(tb testing.TB) *Server {
	tb.Helper()
	s, err := New(DefaultConfig(), fullCluster{newFakeCluster(tb)}, listen(tb, "127.0.0.1:0"), slog.New(slog.DiscardHandler), nil)
	if err != nil {
		tb.Fatal(err)
	}
	s.keys = &keys{secrets: map[string]string{"A": judgetest.Secret}, checked: time.Now().Add(24 * time.Hour)}
	if err := s.uploads.add(&upload{id: "u", bucket: "b", key: "k", at: place{path: "/m/k", mount: fakeMount, inS3: true}, w: new(client.Writer)}); err != nil {
		tb.Fatal(err)
	}
	return s
}

// post sends a signed request. headers are names and values.
func post(s *Server, target, body string, headers ...string) answer {
	r, w := httptest.NewRequest(http.MethodPost, "http://localhost"+target, strings.NewReader(body)), httptest.NewRecorder()
	r.Header.Set("X-Amz-Content-Sha256", unsignedPayload)
	program{key: "A"}.sign(r)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	s.ServeHTTP(w, r)
	return answer{status: w.Code, body: w.Body.String()}
}

func TestLargeDocumentsAreRefusedCheaply(t *testing.T) {
	s := writingGateway(t)
	fill := func(begin, repeated string) string {
		return begin + strings.Repeat(repeated, (maxDocument-100)/len(repeated))
	}
	for _, c := range []struct{ what, target, body string }{
		{"objects", deleteTarget, fill("<Delete>", "<Object/>") + "</Delete>"},
		{"nesting", deleteTarget, fill("<Delete>", "<a>")},
		{"attributes", deleteTarget, fill("<Delete", ` a=""`) + "/>"},
		{"one key", deleteTarget, fill("<Delete><Object><Key>", `"`) + "</Key></Object></Delete>"},
		{"parts", completeTarget, fill("<C>", "<Part/>") + "</C>"},
		{"fields of one part", completeTarget, fill("<C><Part>", "<a/>") + "</Part></C>"},
		{"fields of many parts", completeTarget, fill("<C>", "<Part>"+strings.Repeat("<a/>", 110)+"</Part>") + "</C>"},
	} {
		testmode.AllocatesAtMost(t, c.what, 12<<20, func() {
			if got := post(s, c.target, c.body); got.code() != "MalformedXML" {
				t.Errorf("%s: %d %.300s", c.what, got.status, got.body)
			}
		})
	}
}

func TestLargestDocumentsAreAccepted(t *testing.T) {
	s := writingGateway(t)
	longest := "<Object><Key>" + strings.Repeat("&quot;", maxKey) + "</Key></Object>"
	body := "<Delete>" + longest + strings.Repeat("<Object><Key>k</Key></Object>", maxKeys-1) + "<Quiet>true</Quiet></Delete>\n"
	if got := post(s, deleteTarget, body); strings.Count(got.body, "InsufficientStorage") != maxKeys {
		t.Errorf("%d %.300s", got.status, got.body)
	}
	// The digest counts also where the parser has stopped early.
	for _, body := range []string{body, "<<" + body} {
		if got := post(s, deleteTarget, body, "Content-Md5", "AAAAAAAAAAAAAAAAAAAAAA=="); got.code() != "BadDigest" {
			t.Errorf("with a wrong digest: %d %.300s", got.status, got.body)
		}
	}
	var parts strings.Builder
	for i := range maxParts {
		fmt.Fprintf(&parts, "<Part><PartNumber>%d</PartNumber><ETag>e</ETag></Part>", i+1)
	}
	if got := post(s, completeTarget, "<C>"+parts.String()+"</C>"); got.code() != "InvalidPart" {
		t.Errorf("%d %.300s", got.status, got.body)
	}
}

// Each signed header is copied into the canonical request before the signature can be checked.
func TestRepeatedSignedHeaders(t *testing.T) {
	s := writingGateway(t)
	authorization := algorithm + " Credential=A/" + time.Now().UTC().Format("20060102") + "/r/s3/aws4_request,Signature=x,SignedHeaders=host"
	for _, names := range []string{strings.Repeat(";x", 8000), ";x;X"} {
		testmode.AllocatesAtMost(t, "signed headers", 1<<20, func() {
			got := post(s, deleteTarget, "", "Authorization", authorization+names, "X", strings.Repeat("v", 15<<10))
			if got.code() != "AuthorizationHeaderMalformed" {
				t.Errorf("%d %.300s", got.status, got.body)
			}
		})
	}
}
