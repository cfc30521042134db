package s3

import (
	"bufio"
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"millrace/client"
	"millrace/gateway/internal/httpd"
	"millrace/gateway/judge/judgetest"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// Writing on a real cluster is tested in test/s3clients.

// writeRequests has a request for each operation that writes; @ stands for the bucket.
var writeRequests = map[operation]string{
	opPutObject: "PUT /@/f", opCopyObject: "PUT /@/g?x-amz-copy-source=@/f", opDeleteObject: "DELETE /@/f", opDeleteObjects: "POST /@?delete",
	opCreateUpload: "POST /@/f?uploads", opUploadPart: "PUT /@/f?uploadId=u&partNumber=1", opComplete: "POST /@/f?uploadId=u",
	opCopyPart: "PUT /@/f?uploadId=u&partNumber=1&x-amz-copy-source=@/f", opAbortUpload: "DELETE /@/f?uploadId=u",
	opListParts: "GET /@/f?uploadId=u", opListUploads: "GET /@?uploads", opCreateBucket: "PUT /@", opWrite: "PUT /@/f?renameObject",
	opPutTagging: "PUT /@/f?tagging <Tagging/>", opDeleteTagging: "DELETE /@/f?tagging",
}

// fullCluster has no space for any change, which shows that one was attempted.
type fullCluster struct{ *fakeCluster }

func (fullCluster) OpenWriter(context.Context, string, client.WriteOptions) (*client.Writer, error) {
	return nil, errs.NoSpace
}

func (fullCluster) Remove(context.Context, string, client.RemoveOptions) error { return errs.NoSpace }

func (fullCluster) Mkdir(context.Context, string, client.MkdirOptions) (*client.Entry, error) {
	return nil, errs.NoSpace
}

func (fullCluster) Forward(context.Context, client.S3Request) (client.S3Reply, error) {
	return client.S3Reply{}, errs.NoSpace
}

func TestWhoMayWrite(t *testing.T) {
	c, m, buckets := fullCluster{newFakeCluster(t)}, someMasters(), []string{"a", "b", "e", "x"}
	c.mounts = nil
	for _, b := range buckets {
		c.put("/"+b+"/f", []byte(b))
		c.mounts = append(c.mounts, client.UFSMount{ID: fakeMount, Path: "/" + b, URI: "s3://" + b})
	}
	m.Grants[judgetest.Gateway] = append(judgetest.At(access.Write, "/a", "/b", "/e"), judgetest.At(access.Load, "/x")...)
	m.Grants["ann"] = append(judgetest.At(access.Write, "/a"), judgetest.At(access.Load, "/b")...)
	m.Grants[access.Everyone] = judgetest.At(access.Write, "/e")
	gateways := [3]*secured{
		serveSecured(t, c, m, security.Required, true), serveSecured(t, c, m, security.Permissive, true), serveSecured(t, c, m, security.Permissive, false),
	}
	for p, writes := range map[program][3]string{
		{}: {}, {key: "AKIAOFTHEORIGIN"}: {}, {key: annKey, mistyped: true}: {},
		{key: exampleKey}: {"e", "abe", ""}, {key: annKey}: {"a", "a", "a"}, {key: bossKey, presigns: true}: {"abe", "abe", "abe"},
	} {
		for i, g := range gateways {
			send := g.as(t, p)
			for op, request := range writeRequests {
				for _, b := range buckets {
					want := http.StatusInsufficientStorage
					switch {
					case op == opWrite || !strings.Contains(request, "/@/"): // these change no one key
						continue
					case !strings.Contains(writes[i], b):
						want = http.StatusForbidden
					case op == opComplete:
						want = http.StatusBadRequest // it has no document
					}
					if op == opPutTagging && !p.presigns && want != http.StatusForbidden {
						want = http.StatusBadRequest // it is signed as one without a body
					}
					if got := send(strings.ReplaceAll(request, "@", b)); got.status != want {
						t.Fatalf("gateway %d, %+v, %s in %s: %d, want %d\n%s", i, p, op, b, got.status, want, got.body)
					}
				}
			}
		}
	}
	ann := gateways[0].as(t, program{key: annKey, presigns: true})
	for request, want := range map[string]string{
		"PUT /a/f?x-amz-copy-source=b/f": "InsufficientStorage", "PUT /a/f?x-amz-copy-source=x/f": codeAccessDenied,
		"GET /x?versions": codeAccessDenied,
		"PUT /a/../b/f":   codeInvalidArg, "PUT /b/dir/": codeAccessDenied, "PUT /a/f?renameObject": codeNotImplemented,
		"POST /b?delete <Delete><Object><Key>f</Key></Object></Delete>": codeAccessDenied,
		"POST /a?delete <Delete><Object><Key>f</Key></Object></Delete>": "InsufficientStorage",
	} {
		if got := ann(request); got.code() != want {
			t.Errorf("%s: %s, want %s", request, got.body, want)
		}
	}
}

// The signatures are those of the examples in Amazon's documentation of chunked uploads.
func TestChunks(t *testing.T) {
	data := strings.Repeat("a", 65<<10)
	encoded := func(a, b, c, trailer string) string {
		return "10000" + a + "\r\n" + data[:64<<10] + "\r\n400" + b + "\r\n" + data[:1<<10] + "\r\n0" + c + "\r\n" + trailer + "\r\n"
	}
	const by, crc = ";chunk-signature=", "x-amz-checksum-crc32c:sOO8/Q==\r\n"
	for kind, tc := range map[string]struct{ seed, body string }{
		unsignedChunks: {"", encoded("", "", "", crc)},
		signedChunks: {"4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9", encoded(
			by+"ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648", by+"0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497",
			by+"b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9", "")},
		signedTrailer: {"106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e", encoded(
			by+"b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2", by+"1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7",
			by+"2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992",
			crc+"x-amz-trailer-signature:d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435\r\n")},
	} {
		s := &Server{http: new(httpd.Server)}
		receive := func(body, length string) error {
			r := httptest.NewRequest(http.MethodPut, "/b/k", iotest.HalfReader(strings.NewReader(body)))
			r.Header.Set("X-Amz-Decoded-Content-Length", length)
			if kind != signedChunks {
				r.Header.Set("X-Amz-Trailer", "x-amz-checksum-crc32c")
			}
			p, err := s.payloadOf(&call{r: r, w: httptest.NewRecorder(), sig: &signature{
				payload: kind, value: tc.seed, time: exampleTime().Format(timeStamp), scope: strings.Split(exampleScope[1:], "/"),
				key: security.S3SigningKey(exampleSecret, "20130524", "us-east-1"),
			}})
			check(t, err)
			var got strings.Builder
			if err = s.transfer(&got, p); int64(got.Len()) > p.size || err == nil && got.String() != data {
				t.Fatalf("%s: %d wrong bytes were written", kind, got.Len())
			}
			return err
		}
		check(t, receive(tc.body, "66560"))
		if receive(tc.body, "66559") == nil || receive(tc.body, "66561") == nil || receive(tc.body+"more", "66560") == nil {
			t.Errorf("%s: a wrong length is taken", kind)
		}
		for i := range len(tc.body) - len("\r\n") {
			if strings.HasPrefix(tc.body[i:], "aaaa") && i%5000 != 0 {
				continue
			}
			if receive(tc.body[:i], "66560") == nil || receive(tc.body[:i]+"#"+tc.body[i+1:], "66560") == nil {
				t.Errorf("%s: a body is taken that is cut or changed at %d", kind, i)
			}
		}
	}
}

func FuzzChunks(f *testing.F) {
	f.Add([]byte("2\r\nhi\r\n0\r\nx-amz-checksum-crc32:2JMqrA==\r\n\r\n"))
	f.Fuzz(func(t *testing.T, body []byte) {
		trailer := sumValue{algorithm: sumCRC32}
		_, err := io.ReadAll(newChunkReader(bytes.NewReader(body), &signature{payload: unsignedChunks}, &trailer))
		if _, refused := errors.AsType[*apiError](err); !refused && (err != nil || trailer.text == "") {
			t.Errorf("%v, with the trailer %q", err, trailer.text)
		}
	})
}

func TestJoinCRC(t *testing.T) {
	data := pattern(100_003)
	for _, a := range []checksum{sumCRC32, sumCRC32C, sumCRC64} {
		of := func(b []byte) []byte {
			h := a.hash()
			h.Write(b)
			return h.Sum(nil)
		}
		for _, at := range []int{0, 1, 4096, len(data) - 1, len(data)} {
			if got := a.joinCRC(of(data[:at]), of(data[at:]), int64(len(data)-at)); !bytes.Equal(got, of(data)) {
				t.Errorf("%s, cut at %d: %x, want %x", a, at, got, of(data))
			}
		}
	}
}

func TestSlowAnswers(t *testing.T) {
	for root, failure := range map[string]error{"Done": nil, "Error": errs.NoSpace} {
		heard := make(chan struct{})
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_ = (&call{w: w, r: r}).answerSlowly(time.Millisecond, func() ([]byte, error) {
				<-heard
				return result("Done"), failure
			})
		}))
		t.Cleanup(server.Close)
		resp, err := server.Client().Get(server.URL)
		check(t, err)
		body := bufio.NewReader(resp.Body)
		_, err = body.Peek(len(xml.Header) + 3)
		close(heard)
		check(t, err)
		text, err := io.ReadAll(body)
		if rest, ok := strings.CutPrefix(string(text), xml.Header+"   "); err != nil || !ok || !strings.HasPrefix(strings.TrimSpace(rest), "<"+root) {
			t.Errorf("%q, %v; want %s", text, err, root)
		}
	}
}
