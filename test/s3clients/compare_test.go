package s3clients_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"millrace/internal/must"
	"millrace/internal/testenv"
)

// emptySum is the SHA-256 of no bytes.
const emptySum = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

// oddKeys are names that programs get wrong.
func oddKeys() []string {
	return []string{
		"odd/with space", "odd/plus+plus", "odd/100%", "odd/%41", "odd/a&b<c>\"d'", "odd/Ümläut", "odd/emoji 🙂.txt", "odd/a=b;c,d", "odd/?x#y",
		"odd/back\\slash", "odd/~tilde", "odd/semi;colon", "odd/trailing ", "odd/(paren)*!", "odd/@at:colon",
	}
}

// manyKeys is how many are below many/: two pages of a list, and a part of a third.
const manyKeys = 2345

// TestReading fills one bucket. Each of its tests has a cluster of its own, which has cached nothing.
func TestReading(t *testing.T) {
	t.Parallel()
	b := testenv.StartS3(t).Bucket(t, "bucket")
	for _, k := range oddKeys() {
		b.Put(t, k, []byte("of "+k))
	}
	b.Put(t, "data/ten", []byte("0123456789"))
	b.Put(t, "data/empty", nil)
	b.Put(t, "data/large", bytes.Repeat([]byte("0123456789abcdef"), 200_000))
	for _, k := range []string{"tree/a", "tree/a-b", "tree/a.b", "tree/b/1", "tree/b/2", "tree/b/c/3", "tree/b-c", "tree/d/1", "tree/z"} {
		b.Put(t, k, []byte(k))
	}
	b.PutMany(t, manyKeys, func(i int) (string, []byte) { return fmt.Sprintf("many/%05d", i), []byte{byte(i)} })
	t.Run("ListCost", func(t *testing.T) { testListCost(t, b) })
	t.Run("S3A", func(t *testing.T) { testS3A(t, b) })
	// These add objects.
	t.Run("Programs", func(t *testing.T) { testPrograms(t, b) })
	t.Run("AnswersOfTheOrigin", func(t *testing.T) { testAnswersOfTheOrigin(t, b) })
}

// asked is one request of both.
type asked struct {
	method, target string // the target begins with the bucket, and is written as in a URL
	headers        []string
}

func get(target string, headers ...string) asked { return asked{http.MethodGet, target, headers} }

// send makes a request, signed with the keys of the server.
func send(t testing.TB, base string, keys *testenv.S3, r asked) (*http.Response, []byte) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), r.method, base+"/"+r.target, http.NoBody)
	must.OK(t, err)
	for _, h := range r.headers {
		name, value, _ := strings.Cut(h, ": ")
		req.Header.Set(name, value)
	}
	req.Header.Set("X-Amz-Content-Sha256", emptySum)
	creds := aws.Credentials{AccessKeyID: keys.AccessKey, SecretAccessKey: keys.SecretKey}
	must.OK(t, v4.NewSigner(func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true }).
		SignHTTP(t.Context(), creds, req, emptySum, "s3", keys.Region, time.Now()))
	tr := &http.Transport{DisableCompression: true, DisableKeepAlives: true}
	resp, err := tr.RoundTrip(req)
	must.OK(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	must.OK(t, err)
	return resp, body
}

// list is a list of objects as far as it is compared.
type list struct {
	Prefix                string `xml:"Prefix"`
	Delimiter             string `xml:"Delimiter"`
	EncodingType          string `xml:"EncodingType"`
	MaxKeys               int    `xml:"MaxKeys"`
	KeyCount              int    `xml:"KeyCount"`
	IsTruncated           bool   `xml:"IsTruncated"`
	Marker                string `xml:"Marker"`
	NextMarker            string `xml:"NextMarker"`
	StartAfter            string `xml:"StartAfter"`
	NextContinuationToken string `xml:"NextContinuationToken"`
	Contents              []struct {
		Key          string `xml:"Key"`
		ETag         string `xml:"ETag"`
		Size         string `xml:"Size"`
		LastModified string `xml:"LastModified"`
	} `xml:"Contents"`
	CommonPrefixes []struct {
		Prefix string `xml:"Prefix"`
	} `xml:"CommonPrefixes"`
}

// summary says of an answer what clients make of it.
func summary(t testing.TB, r asked, resp *http.Response, body []byte) string {
	t.Helper()
	var b strings.Builder
	fmt.Fprintf(&b, "%d", resp.StatusCode)
	if resp.StatusCode >= 400 {
		var e struct {
			Code string `xml:"Code"`
		}
		if len(body) > 0 {
			must.OK(t, xml.Unmarshal(body, &e))
		}
		return b.String() + " " + e.Code
	}
	if strings.HasPrefix(resp.Header.Get("Content-Type"), "application/xml") && len(body) > 0 {
		var l list
		must.OK(t, xml.Unmarshal(body, &l))
		return b.String() + " " + l.summary(t)
	}
	for _, name := range []string{"ETag", "Last-Modified", "Content-Length", "Content-Range", "Accept-Ranges", "Content-Disposition", "Content-Type"} {
		if v := resp.Header.Get(name); v != "" {
			fmt.Fprintf(&b, " %s=%s", name, v)
		}
	}
	if r.method != http.MethodHead {
		sum := sha256.Sum256(body)
		fmt.Fprintf(&b, " body=%d:%s", len(body), hex.EncodeToString(sum[:4]))
	}
	return b.String()
}

func (l *list) summary(t testing.TB) string {
	t.Helper()
	plain := func(s string) string {
		if l.EncodingType != "url" {
			return s
		}
		s, err := url.QueryUnescape(s)
		must.OK(t, err)
		return s
	}
	var b strings.Builder
	fmt.Fprintf(&b, "prefix=%q delimiter=%q max=%d count=%d truncated=%v marker=%q next=%q start-after=%q:", plain(l.Prefix), plain(l.Delimiter), l.MaxKeys, l.KeyCount, l.IsTruncated,
		plain(l.Marker), plain(l.NextMarker), plain(l.StartAfter))
	for _, c := range l.Contents {
		modified, err := time.Parse(time.RFC3339, c.LastModified)
		must.OK(t, err)
		fmt.Fprintf(&b, "\n\t%q %s %s %s", plain(c.Key), c.ETag, c.Size, modified.UTC().Format(time.DateTime))
	}
	for _, p := range l.CommonPrefixes {
		fmt.Fprintf(&b, "\n\t%q", plain(p.Prefix))
	}
	return b.String()
}

// pathText writes a key as it is signed.
func pathText(key string) string {
	return strings.NewReplacer("+", "%20", "%2F", "/").Replace(url.QueryEscape(key))
}

func objectRequests() []asked {
	list := []asked{
		get("bucket/data/ten"), get("bucket/data/empty"), get("bucket/data/large"),
		get("bucket/data/missing"), get("bucket/data"), get("bucket/data/ten/below"), get("bucket/data/"),
		get("bucket/data/ten?partNumber=1"),
		get("bucket/data/ten?response-content-disposition=attachment"),
		get("bucket/data/ten?versionId=x"),
		get("nobucket/key"), get("nobucket"),
		get("bucket?location"), get("bucket?versioning"), get("bucket?acl"), get("bucket/data/ten?acl"), get("bucket/data/ten?tagging"),
		{http.MethodHead, "bucket", nil},
		{http.MethodHead, "nobucket", nil},
		{http.MethodPut, "bucket/new", nil},
		{http.MethodDelete, "bucket/data/never", nil},
		{http.MethodPost, "bucket/new?uploads", nil},
	}
	for _, k := range oddKeys() {
		list = append(list, get("bucket/"+pathText(k)))
	}
	for _, r := range []string{"0-3", "3-3", "5-", "-4", "-40", "8-20", "10-", "10-12", "99-100", "-0", "4-2", "0-1,3-4", "a-b", "-"} {
		list = append(list, get("bucket/data/ten", "Range: bytes="+r), get("bucket/data/empty", "Range: bytes="+r))
	}
	return append(list, get("bucket/data/large", "Range: bytes=1000000-2999999"))
}

// conditionRequests ask for an object with that tag and time.
func conditionRequests(tag string, modified time.Time) (list []asked) {
	at := func(d time.Duration) string { return modified.Add(d).UTC().Format(http.TimeFormat) }
	for _, h := range [][]string{
		{"If-Match: " + tag},
		{`If-Match: "other"`},
		{"If-Match: *"},
		{"If-None-Match: " + tag},
		{`If-None-Match: "other"`},
		{"If-Modified-Since: " + at(0)},
		{"If-Modified-Since: " + at(-time.Hour)},
		{"If-Unmodified-Since: " + at(0)},
		{"If-Unmodified-Since: " + at(-time.Hour)},
		{"If-Match: " + tag, "If-Unmodified-Since: " + at(-time.Hour)},
		{"If-None-Match: " + tag, "If-Modified-Since: " + at(-time.Hour)},
		{`If-None-Match: "other"`, "If-Modified-Since: " + at(0)},
		{"If-Match: " + tag, "Range: bytes=1-2"},
		{`If-Match: "other"`, "Range: bytes=1-2"},
	} {
		list = append(list, asked{http.MethodGet, "bucket/data/ten", h}, asked{http.MethodHead, "bucket/data/ten", h})
	}
	return list
}

func listRequests() (list []asked) {
	queries := []string{
		"", "prefix=tree/", "prefix=tree", "prefix=tree/b", "prefix=tree/b/", "prefix=tree/z", "prefix=none/", "prefix=tree/b/c/3", "prefix=/tree", "prefix=tree//",
		"prefix=odd/&encoding-type=url", "prefix=odd/", "prefix=odd/with%20", "prefix=odd/%C3%9C&encoding-type=url",
		"prefix=tree/&max-keys=3", "prefix=tree/&max-keys=0", "prefix=tree/&max-keys=9", "prefix=tree/&max-keys=-1", "prefix=tree/&max-keys=x", "max-keys=5000&prefix=data/",
		"prefix=tree/&encoding-type=other",
	}
	for _, q := range slices.Clone(queries) {
		queries = append(queries, q+"&delimiter=/")
	}
	queries = append(queries, "prefix=tree/&delimiter=-", "prefix=tree/&delimiter=b/", "prefix=many/&delimiter=0", "delimiter=e/")
	for _, after := range []string{"tree/a", "tree/b", "tree/b/", "tree/b/1", "tree/b/2", "tree/b/zzz", "tree/c", "a", "zzz", "tree/b//x"} {
		for _, rest := range []string{"prefix=tree/", "prefix=tree/&delimiter=/", "prefix=tree/&delimiter=/&max-keys=1"} {
			list = append(list, get("bucket?"+rest+"&marker="+after), get("bucket?list-type=2&"+rest+"&start-after="+after))
		}
	}
	for _, q := range queries {
		list = append(list, get("bucket?"+q), get("bucket?list-type=2&"+q))
	}
	return list
}

// difference returns the first lines in which two answers differ.
func difference(a, b string) (string, string) {
	first, second := strings.Split(a, "\n"), strings.Split(b, "\n")
	for i := range min(len(first), len(second)) {
		if first[i] != second[i] {
			return first[i], second[i]
		}
	}
	return fmt.Sprint(len(first), " lines"), fmt.Sprint(len(second), " lines")
}

// testAnswersOfTheOrigin asks the same of the origin and of the gateway.
func testAnswersOfTheOrigin(t *testing.T, b *testenv.Bucket) {
	w := newWorldOver(t, b)
	resp, _ := send(t, w.S3.Endpoint, w.S3, get("bucket/data/ten"))
	modified, err := http.ParseTime(resp.Header.Get("Last-Modified"))
	must.OK(t, err)
	requests := slices.Concat(objectRequests(), conditionRequests(resp.Header.Get("ETag"), modified), listRequests())
	names := strings.NewReplacer(resp.Header.Get("ETag"), "TAG", resp.Header.Get("Last-Modified"), "THEN",
		modified.Add(-time.Hour).UTC().Format(http.TimeFormat), "BEFORE")
	left := exceptions()
	for _, r := range requests {
		name := names.Replace(strings.Join(append([]string{r.method, r.target}, r.headers...), " "))
		theirs, body := send(t, w.S3.Endpoint, w.S3, r)
		want := summary(t, r, theirs, body)
		ours, body := send(t, w.gateway, w.S3, r)
		got := summary(t, r, ours, body)
		e, known := left[name]
		switch delete(left, name); {
		case !known && got != want:
			ours, theirs := difference(got, want)
			t.Errorf("%s\n gateway: %s\n  origin: %s", name, ours, theirs)
		case known && got == want:
			t.Errorf("%s is no exception any more: %s", name, got)
		case known && !strings.HasPrefix(got, e.gateway):
			t.Errorf("%s\n gateway: %s\n written: %s", name, got, e.gateway)
		}
	}
	for name := range left {
		t.Errorf("an exception is written for what is not asked: %s", name)
	}
}

// testListCost: a page of 1,000 keys is one LIST at the origin, wherever it begins.
func testListCost(t *testing.T, b *testenv.Bucket) {
	w := newWorldOver(t, b, "--ufs-opt", "ttl=1h") // no listing is renewed while they are counted
	for _, query := range []string{"prefix=many/", "prefix=many/&delimiter=/"} {
		next := ""
		for page := range 3 {
			w.proxy.Reset()
			_, body := send(t, w.gateway, w.S3, get("bucket?list-type=2&"+query+next))
			var l list
			must.OK(t, xml.Unmarshal(body, &l))
			if want := min(1000, manyKeys-1000*page); len(l.Contents) != want || l.IsTruncated != (page < 2) {
				t.Fatalf("%s: page %d has %d keys, truncated: %v", query, page, len(l.Contents), l.IsTruncated)
			}
			if n := w.proxy.Snapshot().List; n > 1 {
				t.Errorf("%s: page %d costs %d lists: %v", query, page, n, w.proxy.Requests())
			}
			next = "&continuation-token=" + l.NextContinuationToken
		}
	}
}

// TestReplaced: an object that is replaced between list and read is read whole, in one of its
// versions.
func TestReplaced(t *testing.T) {
	t.Parallel()
	w := newWorld(t, func(b *testenv.Bucket) { b.Put(t, "o", []byte("old")) })
	_, body := send(t, w.gateway, w.S3, get("bucket?list-type=2"))
	var l list
	must.OK(t, xml.Unmarshal(body, &l))
	tag := `"` + w.Put(t, "o", []byte("newer")) + `"`
	resp, body := send(t, w.gateway, w.S3, get("bucket/o"))
	if string(body) != "newer" || resp.Header.Get("ETag") != tag {
		t.Errorf("got %s %q with %s; it is %s", resp.Status, body, resp.Header.Get("ETag"), tag)
	}
	if resp, _ := send(t, w.gateway, w.S3, get("bucket/o", "If-Match: "+l.Contents[0].ETag)); resp.StatusCode != http.StatusPreconditionFailed {
		t.Errorf("the listed version is asked for, and the answer is %s", resp.Status)
	}
}
