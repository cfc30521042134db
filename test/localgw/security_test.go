package localgw

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/harness"
)

const securedSize = 200_000

// securedSite requires security, and has its gateway in a process. This user is ann, who may
// read /a and load /a/f; bob may read /b.
type securedSite struct {
	site

	dir     string // of the gateway: its data, its log and its certificates
	address string // of S3
	web     *http.Client
	keys    map[string]client.Token
}

func newSecuredSite(ctx context.Context, t *testing.T, ufsFlags ...string) *securedSite {
	t.Helper()
	s := &securedSite{source: t.TempDir(), keys: map[string]client.Token{}}
	for _, name := range []string{"a/f", "b/f"} {
		s.write(t, name, name, securedSize)
	}
	var err error
	s.Cluster, err = harness.New(harness.Config{Binary: binary, Dir: t.TempDir(), Masters: 1, Workers: 1, Cache: "256MiB", Secure: true, LocalRoots: []string{s.source}})
	must.OK(t, err)
	s.EndWith(t)
	must.OK(t, s.Start(ctx))
	// New files are cached once they have settled.
	s.run(t, append([]string{"ufs", "add", "/", "file://" + s.source, "--ufs-opt", "ttl=100ms"}, ufsFlags...)...)
	s.run(t, "status", "--wait", waitTimeout.String())
	for _, grant := range []string{"gateway-0 load /a", "gateway-0 load /b", "ann read /a", "ann load /a/f", "bob read /b"} {
		s.run(t, strings.Fields("access grant "+grant)...)
	}
	for _, name := range []string{"ann", "bob"} {
		var key client.Token
		must.OK(t, json.Unmarshal([]byte(s.run(t, "tokens", "create", name, "--s3", "-o", "json")), &key))
		s.keys[name] = key
	}
	s.sdk, err = s.Client(ctx, nil)
	must.OK(t, err)
	t.Cleanup(func() { s.sdk.Close() })

	g, err := s.AddGateway(s.Workers()[0], "")
	must.OK(t, err)
	g.Setenv("MILLRACE_CLUSTER_LOG_LEVEL=debug", fmt.Sprintf("MILLRACE_SECURITY_LOCAL_USERS=%d=ann", os.Geteuid()), "MILLRACE_GATEWAY_S3_BUCKETS=all=/")
	must.OK(t, g.Launch(ctx))
	t.Cleanup(func() { must.OK(t, g.Terminate(waitTimeout)) })
	s.dir, s.socket, s.address = g.Dir, filepath.Join(g.Dir, "sock"), g.Address("s3")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.file(t, "security/ca.crt")))
	s.web = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}}
	return s
}

func (s *securedSite) file(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(s.dir, name))
	must.OK(t, err)
	return string(text)
}

func (s *securedSite) s3As(name, scheme string) *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: aws.String(scheme + "://" + s.address), UsePathStyle: true, Region: "eu-west-1", HTTPClient: s.web,
		Credentials: credentials.NewStaticCredentialsProvider(s.keys[name].ID, s.keys[name].Secret, ""),
	})
}

func objectAt(key string) *s3.GetObjectInput {
	return &s3.GetObjectInput{Bucket: aws.String("all"), Key: &key}
}

func getObject(ctx context.Context, c *s3.Client, key string) error {
	o, err := c.GetObject(ctx, objectAt(key))
	if err != nil {
		return err
	}
	defer o.Body.Close()
	got, err := io.ReadAll(o.Body)
	if err == nil && !bytes.Equal(got, content(key, securedSize)) {
		err = fmt.Errorf("%s has other bytes", key)
	}
	return err
}

func says(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("got %v, want %q", got, want)
	}
}

func TestWhoMayReadAIsRefusedB(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*waitTimeout)
	defer cancel()
	s := newSecuredSite(ctx, t)
	// The gateway has the entry and the descriptor of /b/f before ann asks.
	var hidden *client.Entry
	must.OK(t, harness.Until(ctx, func() (err error) {
		must.OK(t, getObject(ctx, s.s3As("bob", "https"), "b/f"))
		if hidden, err = s.sdk.Stat(ctx, "/b/f", client.StatOptions{WithTicket: true, WithCached: true}); err == nil && hidden.CachedBytes < securedSize {
			err = client.ErrNotCached
		}
		return err
	}))
	must.OK(t, getObject(ctx, s.s3As("bob", "https"), "b/f"))
	s.run(t, "tokens", "revoke", s.keys["bob"].ID)

	t.Run("S3", s.refusesByS3)
	t.Run("socket", func(t *testing.T) { s.refusesBySocket(t, hidden) })
	t.Run("Python", s.refusesByPython)

	must.OK(t, harness.Until(ctx, func() error {
		if got := fmt.Sprint(getObject(ctx, s.s3As("bob", "https"), "b/f")); !strings.Contains(got, "InvalidAccessKeyId") {
			return fmt.Errorf("with a revoked key: %s", got)
		}
		return nil
	}))
	audit := s.file(t, "disk/data/audit.log")
	says(t, audit, `"call":"GetObject","target":"s3://all/b/f","refused":true`)
	says(t, audit, fmt.Sprintf(`"who":"client/ann","from":"uid %d","call":"load","target":"/a/f","refused":false`, os.Geteuid()))
	for _, secret := range []string{s.keys["ann"].Secret, s.keys["bob"].Secret, "Signature="} {
		if strings.Contains(audit+s.file(t, "log"), secret) {
			t.Errorf("%s is in a log", secret)
		}
	}
}

func (s *securedSite) refusesByS3(t *testing.T) {
	ctx, ann := t.Context(), s.s3As("ann", "https")
	must.OK(t, getObject(ctx, ann, "a/f"))
	says(t, getObject(ctx, ann, "a/none"), "NoSuchKey")
	says(t, getObject(ctx, ann, "b/f"), "AccessDenied: ann may not read /b/f")
	says(t, getObject(ctx, ann, "b/none"), "AccessDenied")
	// This user is known by uid, and so needs neither TLS nor a key.
	says(t, s.user(os.Geteuid()).request(ctx, s.address, "GET", "/all/b/f"), "ann may not read /b/f")
	must.OK(t, errors.Join(getObject(ctx, s.s3As("ann", "http"), "a/f"), s.user(os.Geteuid()).request(ctx, s.address, "GET", "/all/a/f")))
	list, err := ann.ListObjectsV2(ctx, &s3.ListObjectsV2Input{Bucket: aws.String("all")})
	must.OK(t, err)
	if len(list.Contents) != 1 || *list.Contents[0].Key != "a/f" {
		t.Errorf("%d keys are listed, want a/f alone", len(list.Contents))
	}
	for key, want := range map[string]string{"a/f": "200", "b/f": "403"} {
		signed, err := s3.NewPresignClient(ann).PresignGetObject(ctx, objectAt(key), s3.WithPresignExpires(time.Hour))
		must.OK(t, err)
		resp, err := s.web.Get(signed.URL)
		must.OK(t, err)
		resp.Body.Close()
		says(t, resp.Status, want)
	}
}

func (s *securedSite) refusesBySocket(t *testing.T, hidden *client.Entry) {
	c := s.dial(t)
	var own struct{ Entry entry }
	_, err := c.Call(object{"op": "stat", "path": "/a/f"}, &own)
	must.OK(t, err)
	if got, _ := readWhole(t, c, []object{{"path": "/a/f", "ticket": own.Entry.Ticket}}); !bytes.Equal(got[0], content("a/f", securedSize)) {
		t.Error("/a/f has other bytes")
	}
	raw, err := hidden.Ticket.AppendBinary([]byte{0: 1, 9: 0}) // as gateway/local/ticket.go says
	must.OK(t, err)
	ticket := base64.RawURLEncoding.EncodeToString(raw)
	for _, item := range []object{{"path": "/b/f"}, {"path": "/b/f", "ticket": ticket}, {"path": "/a/f", "ticket": ticket}, {"path": "/a/b/f", "ticket": ticket}} {
		a, err := c.Call(object{"op": "read", "items": []object{item}}, nil)
		must.OK(t, err)
		if says(t, string(a.JSON), `"kind":"permission"`); len(a.Body)+len(a.Files) > 0 {
			t.Errorf("%v is read", item)
		}
	}
	for _, q := range []object{{"path": "/"}, {"path": "/a", "prefix": ".."}, {"path": "/a", "after": "/a/../b/"}, {"path": "/a", "after": "/a/z"}} {
		q["op"], q["recursive"] = "list", true
		if a, _ := c.Call(q, nil); bytes.Contains(a.JSON, []byte("b/f")) {
			t.Errorf("%v: %s", q, a.JSON)
		}
	}
	var started struct{ Job client.Job }
	_, err = c.Call(object{"op": "load", "paths": []string{"/a/f"}}, &started)
	must.OK(t, err)
	says(t, started.Job.Owner, "client/ann")
	_, err = c.Call(object{"op": "job", "id": started.Job.ID}, nil)
	must.OK(t, err)
	others, err := s.sdk.SubmitLoad(t.Context(), []string{"/b"})
	must.OK(t, err)
	for _, op := range []string{"load", "job", "cancel"} {
		_, err = c.Call(object{"op": op, "paths": []string{"/a/f", "/b"}, "id": others}, nil)
		says(t, err, "permission: ")
	}
}

func (s *securedSite) refusesByPython(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), testenv.Python(t), "-B", "testdata/refused.py", s.socket, "https://"+s.address)
	cmd.Env = []string{
		"PYTHONPATH=../../sdk/python/src", "HOME=" + t.TempDir(), "AWS_EC2_METADATA_DISABLED=true", "AWS_CA_BUNDLE=" + s.dir + "/security/ca.crt",
		"AWS_ACCESS_KEY_ID=" + s.keys["ann"].ID, "AWS_SECRET_ACCESS_KEY=" + s.keys["ann"].Secret,
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
