package s3

import (
	"context"
	"crypto/hmac"
	"crypto/sha1"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/client"
	"millrace/gateway/internal/httpd"
	"millrace/gateway/judge"
	"millrace/gateway/judge/judgetest"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/internal/security/securitytest"
)

const (
	annKey     = "MR00000000000000000A"
	bossKey    = "MR00000000000000000B"
	nobodyKey  = "MR00000000000000000C"
	revokedKey = "MR00000000000000000D"
)

// secured is a gateway with security on.
type secured struct {
	address, auditLog string
	tls               *tls.Config
	reg               *prometheus.Registry
}

func someMasters() *judgetest.Masters {
	return &judgetest.Masters{
		Holders: map[string]string{annKey: "ann", bossKey: "boss", nobodyKey: "nobody"},
		Grants: map[string][]access.Grant{
			judgetest.Gateway: judgetest.At(access.Read, "/a", "/b", "/e", "/m"), access.Everyone: judgetest.At(access.Read, "/e"),
			"ann": judgetest.At(access.Read, "/a", "/m/way/own", "/m/file/x"), "boss": judgetest.At(access.Admin, "/"),
		},
	}
}

func serveSecured(t *testing.T, c Client, m judge.Masters, mode string, withFile bool) *secured {
	t.Helper()
	sec := securitytest.New(t).Config(security.Gateway, judgetest.Gateway)
	sec.Mode = mode
	cfg := DefaultConfig()
	cfg.Judge = judge.New(securitytest.Open(t, sec, security.Gateway), m)
	if withFile {
		cfg.CredentialsFile = writeKeys(t, "[p]\naws_access_key_id="+exampleKey+"\naws_secret_access_key="+judgetest.Secret, 0o600)
	}
	log := slog.New(slog.DiscardHandler)
	if _, err := New(cfg, c, anyAddress{}, log, nil); (err == nil) != (withFile || mode == security.Required) {
		t.Errorf("beyond loopback: %v", err)
	}
	g := &secured{auditLog: sec.AuditLog, tls: &tls.Config{RootCAs: x509.NewCertPool()}, reg: prometheus.NewRegistry()}
	s, err := New(cfg, c, listen(t, "127.0.0.1:0"), log, g.reg)
	check(t, err)
	ca, err := security.ReadCertificates(filepath.Join(sec.Dir, security.AuthorityFile))
	check(t, err)
	g.tls.RootCAs.AddCert(ca[0])
	g.address = strings.TrimPrefix(run(t, s), "http://")
	return g
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// program is how requests are made.
type program struct {
	key                           string
	plain, presigns, mistyped, v2 bool
}

func (p program) sign(r *http.Request) {
	now, secret := time.Now().UTC().Format(timeStamp), judgetest.Secret
	if p.mistyped {
		secret += "x"
	}
	if p.v2 {
		r.URL.RawQuery += "&AWSAccessKeyId=" + p.key + "&Expires=99999999999&Signature=HERE"
		s, _ := presignedV2(r, &target{query: r.URL.Query()})
		mac := hmac.New(sha1.New, []byte(secret))
		mac.Write([]byte(s.v2.text))
		r.URL.RawQuery = strings.Replace(r.URL.RawQuery, "HERE", url.QueryEscape(base64.StdEncoding.EncodeToString(mac.Sum(nil))), 1)
		return
	}
	credential := p.key + "/" + now[:8] + "/eu-west-1/s3/aws4_request"
	if p.presigns {
		r.URL.RawQuery += "&X-Amz-Algorithm=" + algorithm + "&X-Amz-Credential=" + credential + "&X-Amz-Date=" + now + "&X-Amz-Expires=600&X-Amz-SignedHeaders=host&X-Amz-Signature=HERE"
	} else {
		r.Header.Set("X-Amz-Date", now)
		r.Header.Set("Authorization", algorithm+" Credential="+credential+",SignedHeaders=host,Signature=HERE")
	}
	s, _ := findSignature(r, &target{query: r.URL.Query()})
	value := s.compute(security.S3SigningKey(secret, s.day(), s.region()), canonical(r, r.URL.Query(), &s))
	r.URL.RawQuery = strings.Replace(r.URL.RawQuery, "HERE", value, 1)
	r.Header.Set("Authorization", strings.Replace(r.Header.Get("Authorization"), "HERE", value, 1))
}

// as returns a function that sends "METHOD /TARGET", or "METHOD /TARGET BODY".
func (g *secured) as(t *testing.T, p program) func(string) answer {
	t.Helper()
	tr := &http.Transport{TLSClientConfig: g.tls.Clone()}
	t.Cleanup(tr.CloseIdleConnections)
	return func(request string) answer {
		method, target, _ := strings.Cut(request, " ")
		target, sent, _ := strings.Cut(target, " ")
		r, err := http.NewRequestWithContext(t.Context(), method, "https://"+g.address+target, strings.NewReader(sent))
		check(t, err)
		if p.plain {
			r.URL.Scheme = "http"
		}
		if p.key != "" {
			p.sign(r)
		}
		resp, err := tr.RoundTrip(r)
		check(t, err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		check(t, err)
		return answer{status: resp.StatusCode, body: string(body)}
	}
}

// agreeingOrigin answers every forwarded request with 200.
type agreeingOrigin struct{ *fakeCluster }

func (agreeingOrigin) Forward(context.Context, client.S3Request) (client.S3Reply, error) {
	return client.S3Reply{Status: http.StatusOK}, nil
}

func TestEveryOperationByEveryCaller(t *testing.T) {
	requests := map[operation]string{ // @ stands for the bucket
		opListBuckets: "GET /", opHeadBucket: "HEAD /@", opLocation: "GET /@?location", opList: "GET /@", opListV2: "GET /@?list-type=2",
		opGetObject: "GET /@/f", opHeadObject: "HEAD /@/f", opOther: "GET /@/f?acl",
		opAttributes: "GET /@/f?attributes", opGetTagging: "GET /@/f?tagging", opVersioning: "GET /@?versioning", opListVersions: "GET /@?versions",
	}
	maps.Copy(requests, writeRequests) // nobody has a grant for these; see TestWhoMayWrite
	sources, err := filepath.Glob("*.go")
	check(t, err)
	var declared []operation
	for _, file := range sources {
		text, err := os.ReadFile(file)
		check(t, err)
		for _, found := range regexp.MustCompile(`\bop[A-Z]\w* +(?:operation )?= "(\w+)"`).FindAllSubmatch(text, -1) {
			declared = append(declared, operation(found[1]))
		}
	}
	if slices.Sort(declared); !slices.Equal(declared, slices.Sorted(maps.Keys(requests))) {
		t.Fatalf("the table must have an entry for each of %v", declared)
	}
	c, buckets := newFakeCluster(t), []string{"a", "b", "e", "x"} // the gateway may not read x
	for _, b := range buckets {
		c.put("/"+b+"/f", []byte(b))
		c.mounts = append(c.mounts, client.UFSMount{ID: fakeMount, Path: "/" + b, URI: "s3://" + b})
	}
	c.mounts = c.mounts[1:]
	f := agreeingOrigin{c}
	gateways := [4]*secured{
		serveSecured(t, f, someMasters(), security.Required, false), serveSecured(t, f, someMasters(), security.Required, true),
		serveSecured(t, f, someMasters(), security.Permissive, false), serveSecured(t, f, someMasters(), security.Permissive, true),
	}
	const out = "-" // not let in
	// The buckets that each reads, at each of the gateways.
	for p, reads := range map[program][4]string{
		{}:                                      {out, out, "abe", out},
		{plain: true}:                           {out, out, "abe", out},
		{key: "AKIAOFTHEORIGIN"}:                {out, out, "abe", out},
		{key: exampleKey}:                       {out, "e", "abe", "abe"},
		{key: exampleKey, plain: true}:          {out, out, "abe", "abe"},
		{key: annKey}:                           {"a", "a", "a", "a"},
		{key: annKey, presigns: true}:           {"a", "a", "a", "a"},
		{key: annKey, plain: true}:              {out, out, "a", "a"},
		{key: annKey, mistyped: true}:           {out, out, out, out},
		{key: annKey, v2: true}:                 {"a", "a", "a", "a"},
		{key: annKey, v2: true, mistyped: true}: {out, out, out, out},
		{key: revokedKey, v2: true}:             {out, out, out, out},
		{key: bossKey}:                          {"abe", "abe", "abe", "abe"},
		{key: nobodyKey}:                        {"", "", "", ""},
		{key: revokedKey}:                       {out, out, out, out},
		{key: revokedKey, presigns: true}:       {out, out, out, out},
	} {
		for i, g := range gateways {
			send := g.as(t, p)
			for op, request := range requests {
				for _, b := range buckets {
					may, want := strings.Contains(reads[i], b), http.StatusForbidden
					switch {
					case reads[i] == out || writeRequests[op] != "":
					case op == opOther:
						want = http.StatusNotImplemented
					case may || op == opListBuckets:
						want = http.StatusOK
					}
					got := send(strings.Replace(request, "@", b, 1))
					lines := judgetest.Drain(t, g.auditLog)
					audited := len(lines) == 1 && lines[0].Refused && lines[0].Call == string(op)
					if got.status != want || audited != (want == http.StatusForbidden) || op == opListBuckets && strings.Contains(got.body, "<Name>"+b+"<") != may {
						t.Fatalf("gateway %d, %+v, %s of %s: %d, want %d; audited %v\n%s", i, p, op, b, got.status, want, lines, got.body)
					}
				}
			}
		}
	}
}

// Two clusters that differ only beyond a caller's grants give that caller the same answers.
func TestNothingShowsBeyondTheGrants(t *testing.T) {
	bare, full := newFakeCluster(t), newFakeCluster(t)
	bare.put("/m/way/own/f", nil)
	for _, p := range []string{"way/own/f", "way/owner/f", "way/f", "file", "other/f"} {
		full.put("/m/"+p, nil)
	}
	full.mounts = append(full.mounts, client.UFSMount{ID: 8, Path: "/m/other", URI: "s3://hidden"}, client.UFSMount{ID: 9, Path: "/b", URI: "s3://b"})
	one := serveSecured(t, bare, someMasters(), security.Required, false).as(t, program{key: annKey})
	other := serveSecured(t, full, someMasters(), security.Required, false).as(t, program{key: annKey})
	for target, want := range map[string]int{
		"/": 200, "/b": 200, "/b?delimiter=/": 200, "/b?prefix=way/o&max-keys=1&list-type=2": 200, "/b?prefix=file/": 200, "/b/way/own/f": 200,
		"/b/way/own/missing": 404, "/b/way": 404, "/b/way/": 404, "/b/file": 404,
		"/b/way/f": 403, "/b/way/owner/f": 403, "/b/way/own/../f": 403, "/b/other/f": 403, "/b/other/": 403, "/b?prefix=other/": 403, "/hidden": 403, "/hidden/f": 403,
	} {
		a, b := one("GET "+target), other("GET "+target)
		a.body, _, _ = strings.Cut(a.body, "<RequestId>")
		b.body, _, _ = strings.Cut(b.body, "<RequestId>")
		if a.status != want || b.status != want || a.body != b.body {
			t.Errorf("%s: want %d twice:\n%v\n%v", target, want, a, b)
		}
	}
}

// Above the grants, a list is that of a bucket which holds nothing else.
func TestListAboveGrantsAgainstModel(t *testing.T) {
	rnd := rand.New(rand.NewPCG(3, 4))
	pick := func(of ...string) string { return of[rnd.IntN(len(of))] }
	dirs := []string{"", "a/", "a/a/", "a/a-/", "a-/", "a-/b/", "a0/", "b/a/"}
	for range 10 {
		c, m, rights := newFakeCluster(t), someMasters(), access.Rights{}
		for range 4 {
			rights.Grants = append(rights.Grants, judgetest.At(access.Read, filepath.Join("/m", pick(dirs[1:]...), pick("", "", "a.f")))...)
		}
		m.Grants[judgetest.Gateway] = rights.Grants
		var keys []string
		for _, dir := range dirs {
			for _, key := range []string{dir + "a.f", dir + "z"} {
				if c.put("/m/"+key, nil); rights.May(access.Read, "/m/"+key) {
					keys = append(keys, key)
				}
			}
		}
		slices.Sort(keys)
		g := serveSecured(t, c, m, security.Permissive, false)
		for range 20 {
			prefix, delimiter, after := pick("", "", "a", "a-"), pick("", "/", "-"), pick("", pick(dirs...)+pick("", "a", "a.f"))
			q := url.Values{
				"list-type": {"2"}, "encoding-type": {"url"}, "max-keys": {fmt.Sprint(1 + rnd.IntN(4))},
				"prefix": {prefix}, "delimiter": {delimiter}, "start-after": {after},
			}
			if got, want := allPages(t, "http://"+g.address+"/b", q), wantList(keys, prefix, delimiter, after); !slices.Equal(got, want) {
				t.Fatalf("%v, %v: %q, want %q", rights, q, got, want)
			}
		}
	}
}

func TestBothKindsOfConnection(t *testing.T) {
	c, data := newFakeCluster(t), pattern(httpd.Chunk+httpd.LendWorth)
	c.lends = true
	c.put("/m/o", data)
	g := serveSecured(t, c, someMasters(), security.Permissive, false)
	for hosts, p := range []program{{}, {plain: true}} {
		if got := g.as(t, p)("GET /b/o"); got.body != string(data) {
			t.Errorf("%+v: status %d, %d other bytes", p, got.status, len(got.body))
		}
		if got := gathered(t, g.reg, "millrace_gateway_plain_host"); got != float64(hosts) {
			t.Errorf("%+v: %v hosts come plainly", p, got)
		}
	}
	foreign := securitytest.New(t).Config(security.Client, "ann").Dir
	pair, err := tls.LoadX509KeyPair(foreign+"/client.crt", foreign+"/client.key")
	check(t, err)
	g.tls.Certificates = []tls.Certificate{pair}
	if got := g.as(t, program{})("GET /b/o"); !strings.Contains(got.body, "unknown authority") {
		t.Errorf("with another cluster's certificate: %d %.300q", got.status, got.body)
	}
}

func TestWithoutAnAnswerOfTheMasters(t *testing.T) {
	for _, tc := range []struct {
		mode string
		err  error
		want int
	}{
		{security.Required, errs.Unavailable, 503},
		{security.Required, errs.Permission, 403},
		{security.Permissive, errs.Unsupported, 501},
		{security.Permissive, errs.Incompatible, 503},
	} {
		g := serveSecured(t, newFakeCluster(t), &judgetest.Masters{Err: tc.err}, tc.mode, false)
		if got := g.as(t, program{key: annKey})("GET /"); got.status != tc.want {
			t.Errorf("%v: %v", tc, got)
		}
	}
}
