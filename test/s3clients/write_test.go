package s3clients_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go"

	"millrace/gateway/s3"
	"millrace/internal/must"
	"millrace/internal/size"
	"millrace/internal/testenv"
)

// The keys that clientEnv gives to programs.
const accessKey, secretKey = "AKIAEXAMPLE", "their-own"

// newWritableWorld has a gateway with keys, and a directory as the further bucket "directory".
func newWritableWorld(t *testing.T) (w *world, directory string) {
	t.Helper()
	return newWritableWorldOn(t, testenv.StartS3(t))
}

func newWritableWorldOn(t *testing.T, server *testenv.S3) (w *world, directory string) {
	t.Helper()
	w, directory = newWorldOn(t, server, nil, "--ufs-opt", "write=through"), t.TempDir()
	_, err := w.client.AddUFS(t.Context(), "/directory", "file://"+directory, map[string]string{"write": "through"})
	must.OK(t, err)
	w.gateway = startGateway(t, w.client, func(c *s3.Config) { c.CredentialsFile, c.Buckets = keysFile(t), []string{"directory=/directory"} })
	return w, directory
}

func keysFile(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "keys")
	must.OK(t, os.WriteFile(file, []byte("[a]\naws_access_key_id="+accessKey+"\naws_secret_access_key="+secretKey), 0o600))
	return file
}

// TestWritingPrograms has boto3, the aws command and pyarrow write, and looks into the under-stores.
func TestWritingPrograms(t *testing.T) {
	t.Parallel()
	testenv.Python(t)
	w, directory := newWritableWorld(t)
	// Only over TLS does boto3 send chunks with a trailing checksum.
	target, err := url.Parse(w.gateway)
	must.OK(t, err)
	front := httptest.NewTLSServer(httputil.NewSingleHostReverseProxy(target))
	defer front.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	must.OK(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw}), 0o600))
	w.pytest(t, "write.py", "DIRECTORY="+directory, "WITH_TLS="+front.URL, "AWS_CA_BUNDLE="+ca, "WITHOUT_KEYS="+startGateway(t, w.client, nil))
}

// pytest runs the tests of a file in testdata, in the environment of people's programs.
func (w *world) pytest(t *testing.T, file string, env ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, testenv.Python(t), "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", "--basetemp", t.TempDir(), "testdata/"+file)
	cmd.Env = append(clientEnv(w, t.TempDir(), ""), env...)
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	must.OK(t, err)
}

// writer is a client of a gateway of its own, for one key.
type writer struct {
	*awss3.Client
	w           *world
	bucket, key *string
}

// staging is a client that cannot forward, as with a leader of an earlier release. Its gateway
// stages uploads, also those to S3.
type staging struct {
	s3.Client
	s3.Changer
}

// writer returns a writer whose gateway stages uploads.
func (w *world) writer(t *testing.T, change func(*s3.Config)) writer {
	t.Helper()
	return w.writerOn(t, staging{s3.ClientOf(w.client), w.client}, change)
}

func (w *world) writerOn(t *testing.T, c s3.Client, change func(*s3.Config)) writer {
	t.Helper()
	gateway := &testenv.S3{AccessKey: accessKey, SecretKey: secretKey, Region: w.S3.Region}
	gateway.Endpoint = startGatewayOn(t, c, func(c *s3.Config) {
		c.CredentialsFile = keysFile(t)
		change(c)
	})
	return writer{awss3.New(gateway.Client().Options(), func(o *awss3.Options) { o.RetryMaxAttempts = 1 }), w, &w.Name, new(t.Name())}
}

// upload makes an upload of one part, and returns what would complete it.
func (c writer) upload(t *testing.T, data string) *awss3.CompleteMultipartUploadInput {
	t.Helper()
	u, err := c.CreateMultipartUpload(t.Context(), &awss3.CreateMultipartUploadInput{Bucket: c.bucket, Key: c.key})
	must.OK(t, err)
	one := new(int32(1))
	p, err := c.UploadPart(t.Context(), &awss3.UploadPartInput{Bucket: c.bucket, Key: c.key, UploadId: u.UploadId, PartNumber: one, Body: strings.NewReader(data)})
	must.OK(t, err)
	return &awss3.CompleteMultipartUploadInput{
		Bucket: c.bucket, Key: c.key, UploadId: u.UploadId,
		MultipartUpload: &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{PartNumber: one, ETag: p.ETag}}},
	}
}

func (c writer) wantAtOrigin(t *testing.T, want string) {
	t.Helper()
	o, err := c.w.S3.Client().GetObject(t.Context(), &awss3.GetObjectInput{Bucket: c.bucket, Key: c.key})
	must.OK(t, err)
	defer o.Body.Close()
	if got, err := io.ReadAll(o.Body); err != nil || string(got) != want {
		t.Errorf("the origin has %.20q (%v), want %q", got, err, want)
	}
}

func wantCode(t *testing.T, err error, code string) {
	t.Helper()
	if e, ok := errors.AsType[smithy.APIError](err); !ok || e.ErrorCode() != code {
		t.Errorf("%v, want %s", err, code)
	}
}

// onPuts has the cluster's PUTs meet a fault until the test ends.
func (w *world) onPuts(t *testing.T, fault func() testenv.Fault) {
	t.Helper()
	t.Cleanup(func() { w.proxy.Inject(nil) })
	w.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if r.Method == http.MethodPut {
			return fault()
		}
		return testenv.Fault{}
	})
}

func TestWritesInTrouble(t *testing.T) {
	t.Parallel()
	w, _ := newWritableWorld(t)
	t.Run("body", func(t *testing.T) {
		for code, hangsUp := range map[string]bool{"IncompleteBody": true, "RequestTimeout": false} {
			c := w.writer(t, func(c *s3.Config) {
				if !hangsUp {
					c.StallTimeout = size.Duration(2 * time.Second)
				}
			})
			w.Put(t, *c.key, []byte("old"))
			signed, err := awss3.NewPresignClient(c.Client).PresignPutObject(t.Context(), &awss3.PutObjectInput{Bucket: c.bucket, Key: c.key})
			must.OK(t, err)
			u, err := url.Parse(signed.URL)
			must.OK(t, err)
			conn, err := net.Dial("tcp", u.Host)
			must.OK(t, err)
			t.Cleanup(func() { conn.Close() })
			_, err = fmt.Fprintf(conn, "PUT %s HTTP/1.1\r\nHost: %s\r\nContent-Length: 3000001\r\n\r\n%s", u.RequestURI(), u.Host, make([]byte, 3_000_000))
			if must.OK(t, err); hangsUp {
				must.OK(t, conn.(*net.TCPConn).CloseWrite())
			}
			resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
			must.OK(t, err)
			if body, _ := io.ReadAll(resp.Body); !bytes.Contains(body, []byte(code)) {
				t.Errorf("%s, want %s", body, code)
			}
			c.wantAtOrigin(t, "old")
		}
	})
	t.Run("impatient", func(t *testing.T) {
		c := w.writer(t, func(c *s3.Config) { c.StallTimeout = size.Duration(time.Second) })
		complete := c.upload(t, "new")
		complete.IfNoneMatch = new("*")
		ctx, giveUp := context.WithCancel(t.Context())
		defer giveUp()
		hold := make(chan struct{})
		w.onPuts(t, func() testenv.Fault {
			giveUp()
			return testenv.Fault{Hold: hold}
		})
		if _, err := c.CompleteMultipartUpload(ctx, complete); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		// The origin goes on only when the repetition has had a sign of life.
		ctx = httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotFirstResponseByte: sync.OnceFunc(func() { close(hold) })})
		if done, err := c.CompleteMultipartUpload(ctx, complete); err != nil || done.ETag == nil {
			t.Fatalf("%+v, %v", done, err)
		}
		c.wantAtOrigin(t, "new")
	})
	t.Run("refused", func(t *testing.T) {
		c := w.writer(t, func(*s3.Config) {})
		w.Put(t, *c.key, []byte("old"))
		complete := c.upload(t, "new")
		w.onPuts(t, func() testenv.Fault { return testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"} })
		_, err := c.PutObject(t.Context(), &awss3.PutObjectInput{Bucket: c.bucket, Key: c.key, Body: strings.NewReader("new")})
		wantCode(t, err, "AccessDenied")
		for range 2 {
			_, err = c.CompleteMultipartUpload(t.Context(), complete)
			wantCode(t, err, "AccessDenied")
		}
		_, err = c.AbortMultipartUpload(t.Context(), &awss3.AbortMultipartUploadInput{Bucket: c.bucket, Key: c.key, UploadId: complete.UploadId})
		must.OK(t, err)
		c.wantAtOrigin(t, "old")
	})
	t.Run("many", func(t *testing.T) {
		c := w.writer(t, func(c *s3.Config) { c.MaxUploads = 1 })
		complete := c.upload(t, "first")
		_, err := c.CreateMultipartUpload(t.Context(), &awss3.CreateMultipartUploadInput{Bucket: c.bucket, Key: c.key})
		wantCode(t, err, "SlowDown")
		_, err = c.CompleteMultipartUpload(t.Context(), complete)
		must.OK(t, err)
		c.upload(t, "open when the gateway ends")
	})
	t.Run("abandoned", func(t *testing.T) {
		c := w.writer(t, func(c *s3.Config) { c.UploadTimeout = size.Duration(time.Second) })
		began := time.Now()
		u, err := c.CreateMultipartUpload(t.Context(), &awss3.CreateMultipartUploadInput{Bucket: c.bucket, Key: c.key})
		for ; err == nil && time.Since(began) < waitTimeout; time.Sleep(50 * time.Millisecond) {
			_, err = c.ListParts(t.Context(), &awss3.ListPartsInput{Bucket: c.bucket, Key: c.key, UploadId: u.UploadId})
		}
		if wantCode(t, err, "NoSuchUpload"); time.Since(began) < time.Second {
			t.Error("it expired early")
		}
	})
}
