package s3

import (
	"bytes"
	"context"
	"encoding/xml"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"reflect"
	"strings"
	"testing"
	"time"

	"millrace/client"
	"millrace/gateway/judge/judgetest"
	"millrace/internal/errs"
)

// FuzzDocument: within the bounds, the streaming parser agrees with xml.Unmarshal.
func FuzzDocument(f *testing.F) {
	f.Add([]byte(xml.Header + `<Delete xmlns="x"><Quiet>true</Quiet><Object><Key>a&amp;<![CDATA[b]]></Key><ETag>e</ETag></Object><!-- c --><X><Object/></X></Delete>`))
	f.Add([]byte(`<C><Part><PartNumber> 1 </PartNumber><ETag>"e"</ETag><ChecksumCRC32>AAAA</ChecksumCRC32></Part><Part/></C>junk`))
	f.Fuzz(func(t *testing.T, b []byte) {
		var objects, wantObjects deletions
		err, wantErr := parseDocument(bytes.NewReader(b), objects.element), xml.Unmarshal(b, &wantObjects)
		within := len(b) < maxElement && len(wantObjects.Objects) <= maxKeys
		if err == nil && (wantErr != nil || !reflect.DeepEqual(objects, wantObjects)) || err != nil && wantErr == nil && within { //nolint:govet // no deletion has an error yet
			t.Errorf("objects: %+v, %v; want %+v, %v", objects, err, wantObjects, wantErr)
		}
		var parts namedParts
		var want struct {
			Parts namedParts `xml:"Part"`
		}
		err, wantErr = parseDocument(bytes.NewReader(b), parts.element), xml.Unmarshal(b, &want)
		within = len(b) < maxElement
		for _, p := range want.Parts {
			within = within && len(p.Others) <= maxPartFields
		}
		if err == nil && (wantErr != nil || !reflect.DeepEqual(parts, want.Parts)) || err != nil && wantErr == nil && within {
			t.Errorf("parts: %+v, %v; want %+v, %v", parts, err, want.Parts, wantErr)
		}
	})
}

// FuzzSignature: nothing that is made up is accepted, and what is hashed for it is in proportion to the request.
func FuzzSignature(f *testing.F) {
	const scope, stamp = "A/20130524/r/s3/aws4_request", "20130524T000000Z"
	f.Add("", algorithm+" Credential="+scope+",SignedHeaders=host;x,Signature=00", stamp, " a  b ")
	f.Add("X-Amz-Algorithm="+algorithm+"&X-Amz-Credential="+scope+"&X-Amz-Date="+stamp+"&X-Amz-Expires=9&X-Amz-SignedHeaders=host;x&X-Amz-Signature=0", "", "", "")
	k := &keys{secrets: map[string]string{"A": judgetest.Secret}, checked: time.Now().Add(24 * time.Hour)}
	f.Fuzz(func(t *testing.T, rawQuery, authorization, date, x string) {
		query, _ := url.ParseQuery(rawQuery)
		r := &http.Request{Method: http.MethodGet, URL: &url.URL{Path: "/"}, Host: "h", Header: http.Header{"Authorization": {authorization}, "X-Amz-Date": {date}, "X": {x}}}
		if _, err := k.check(r, &target{query: query}, exampleTime()); err == nil || apiErrorOf(err).status/100 != 4 {
			t.Fatalf("want a refusal: %v", err)
		}
		if s, err := findSignature(r, &target{query: query}); err == nil {
			if n, most := len(canonical(r, query, &s)), 8*len(rawQuery+authorization)+len(date+x)+200; n > most {
				t.Errorf("the canonical request has %d bytes, want at most %d", n, most)
			}
		}
	})
}

// FuzzRange: a range lies within the object, and means the same when it is written out.
func FuzzRange(f *testing.F) {
	for _, s := range []string{"bytes=0-3", "bytes=-4", "BYTES = 7 -", "bytes=1-99999999999999999999"} {
		f.Add(s, int64(10))
	}
	f.Fuzz(func(t *testing.T, header string, size int64) {
		size = max(size, 0)
		p, outcome := parseRange(header, size)
		if source, err := sourceRange(header, size); header != "" && err == nil && (source.off != p.off || source.length != p.length) {
			t.Errorf("a copy takes %+v, a read %+v", source, p)
		}
		if outcome != rangeTaken {
			return
		}
		again, _ := parseRange(fmt.Sprintf("bytes=%d-%d", p.off, p.off+p.length-1), size)
		if p.off < 0 || p.length < 1 || p.length > size-p.off || again != p {
			t.Errorf("%+v of %d bytes, and then %+v", p, size, again)
		}
	})
}

// FuzzListQuery: a list is bounded, and its token leads back to where it ended.
func FuzzListQuery(f *testing.F) {
	f.Add("max-keys=3&prefix=a/&encoding-type=url&continuation-token="+token("a/b"), true)
	f.Add("marker=%ff&max-keys=2147483647", false)
	f.Fuzz(func(t *testing.T, rawQuery string, v2 bool) {
		query, _ := url.ParseQuery(rawQuery)
		l, err := parseListQuery(query, v2)
		if err != nil {
			return
		}
		if after, _ := parseToken(token(l.after)); l.limit < 0 || l.limit > maxKeys || after != l.after {
			t.Errorf("%+v; its token leads to %q", l, after)
		}
	})
}

// FuzzKeysFile: no key is without a secret, and no error repeats the file.
func FuzzKeysFile(f *testing.F) {
	const secret = "s3cr3t"
	f.Add("[p]\r\n# c\nAWS_ACCESS_KEY_ID = A\naws_secret_access_key=", "\n[q]\nregion=r\n")
	f.Fuzz(func(t *testing.T, before, after string) {
		secrets, err := parseKeys([]byte(before + secret + after))
		if err != nil && strings.Contains(err.Error(), secret) || err == nil && len(secrets) == 0 {
			t.Errorf("%q, %v", secrets, err)
		}
		for key, secret := range secrets {
			if key == "" || secret == "" {
				t.Errorf("the key %q has the secret %q", key, secret)
			}
		}
	})
}

// changedPaths is a cluster that refuses all changes, and reports their paths.
type changedPaths struct {
	*fakeCluster

	report func(string)
}

func (c changedPaths) OpenWriter(_ context.Context, p string, _ client.WriteOptions) (*client.Writer, error) {
	c.report(p)
	return nil, errs.NoSpace
}

func (c changedPaths) Remove(_ context.Context, p string, _ client.RemoveOptions) error {
	c.report(p)
	return errs.NoSpace
}

func (c changedPaths) Mkdir(_ context.Context, p string, _ client.MkdirOptions) (*client.Entry, error) {
	c.report(p)
	return nil, errs.NoSpace
}

// FuzzWriteRequest: whatever a key holder sends, nothing outside of what is bound is read or changed,
// and the gateway does not take the request for a fault of its own.
func FuzzWriteRequest(f *testing.F) {
	f.Add(uint8(0), "/b/k", "", "X-Amz-Checksum-Crc32", "AAAAAA==", "x")
	f.Add(uint8(0), "/b/d/", "", "If-None-Match", "*", "")
	f.Add(uint8(0), "/b/k", "", headerSource, "/b/%2e%2e/o?versionId=null", "")
	f.Add(uint8(1), "/b", "delete", "X", "", "<D><Object><Key>../k</Key></Object><Object><Key>o</Key><ETag>e</ETag></Object></D>")
	f.Add(uint8(1), "/b/k", "uploads", headerAlgorithm, "crc32c", "")
	f.Add(uint8(2), "/b/a//k", "versionId=null", "If-Match", "e", "")
	c, touched := newFakeCluster(f), make(chan string, 1)
	c.put("/m/o", []byte("x"))
	c.onOpen = func(p string) {
		if path.Clean(p) != p || !strings.HasPrefix(p+"/", "/m/") {
			select {
			case touched <- p:
			default:
			}
		}
	}
	s, err := New(DefaultConfig(), changedPaths{c, c.onOpen}, listen(f, "127.0.0.1:0"), slog.New(slog.DiscardHandler), nil)
	if err != nil {
		f.Fatal(err)
	}
	s.keys = &keys{secrets: map[string]string{"A": judgetest.Secret}, checked: time.Now().Add(24 * time.Hour)}
	f.Fuzz(func(t *testing.T, method uint8, p, query, header, value, body string) {
		r, w := httptest.NewRequest(http.MethodPut, "http://localhost/", strings.NewReader(body)), httptest.NewRecorder()
		r.Method, r.URL.Path, r.URL.RawQuery = []string{http.MethodPut, http.MethodPost, http.MethodDelete}[method%3], p, query
		if q := r.URL.Query(); q.Has("X-Amz-Algorithm") || q.Has("X-Amz-Signature") || q.Has("Signature") {
			return // the query has a signature of its own
		}
		r.Header.Set("X-Amz-Content-Sha256", unsignedPayload)
		program{key: "A"}.sign(r)
		r.Header.Set(header, value)
		s.ServeHTTP(w, r)
		if len(touched) > 0 {
			t.Errorf("%q is touched", <-touched)
		}
		if w.Code == http.StatusInternalServerError {
			t.Error(w.Body)
		}
	})
}
