package s3fs

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
	"millrace/ufs/ufstest"
)

func (p *proxied) headers(t *testing.T, path string) (http.Header, error) {
	t.Helper()
	head, err := p.store.bucket.Head(t.Context(), p.store.bucket.Key(path), objstore.HeadOptions{})
	return head.Header, err
}

// wantHeaders checks an object's headers and tags.
func (p *proxied) wantHeaders(t *testing.T, path string, want map[string]string) {
	t.Helper()
	h, err := p.headers(t, path)
	ufstest.Must(t, err)
	out, err := p.bucket.S3.Client().GetObjectTagging(t.Context(), &s3.GetObjectTaggingInput{Bucket: &p.bucket.Name, Key: new(p.store.bucket.Key(path))})
	ufstest.Must(t, err)
	tags := make(url.Values)
	for _, tag := range out.TagSet {
		tags.Set(*tag.Key, *tag.Value)
	}
	h.Set(objstore.TagsHeader, objstore.EncodeQuery(tags))
	for name, value := range want {
		if got := h.Get(name); got != value {
			t.Errorf("%s: %s is %q, want %q", path, name, got, value)
		}
	}
}

// inParts writes a file by an upload.
func (p *proxied) inParts(t *testing.T, d ufs.Draft, over, data string) ufs.Info {
	t.Helper()
	u, err := p.store.Begin(t.Context(), d)
	ufstest.Must(t, err)
	var receipts []string
	for i := 0; i < len(data); i += minPart {
		receipts = append(receipts, p.part(t, u, len(receipts)+1, data[i:min(i+minPart, len(data))]))
	}
	info, err := p.store.Complete(t.Context(), u, over, receipts, int64(len(data)))
	ufstest.Must(t, err)
	return info
}

func testPropertiesStay(t *testing.T, kind string, server *testenv.S3) {
	t.Helper()
	p := newProxied(t, server, nil)
	always := map[string]string{objstore.TypeHeader: "text/csv"}
	if kind == "MinIO" { // the only one with a KMS
		always[objstore.SSEHeader], always[objstore.KMSKeyHeader] = sseKMS, "arn:aws:kms:"+testenv.KMSKey
	}
	all := map[string]string{objstore.TagsHeader: "a=b%20c&team=ml", encodingHeader: "br", "X-Amz-Meta-A": "b"}
	maps.Copy(all, always)
	for i, write := range []func(*testing.T, ufs.Draft, string, string) ufs.Info{p.Write, p.inParts} {
		d, data := ufstest.NewDraft(fmt.Sprint("from", i)), ufstest.Text(i, 10+i*minPart)
		d.Headers = all
		info, err := p.Rename(t.Context(), write(t, d, ufs.Absent, data), ufstest.NewDraft(fmt.Sprint(i, ".html")), ufs.Absent)
		ufstest.Must(t, err)
		p.Want(t, info, data)
		p.wantHeaders(t, info.Path, all)

		d = ufstest.NewDraft(info.Path)
		d.Amends = true
		info = write(t, d, info.Tag, "appended")
		p.wantHeaders(t, info.Path, all)

		write(t, ufstest.NewDraft(info.Path), info.Tag, "rewritten")
		p.wantHeaders(t, info.Path, always)
		p.wantHeaders(t, info.Path, map[string]string{objstore.TagsHeader: "", encodingHeader: "", "X-Amz-Meta-A": ""})
	}

	p.wantHeaders(t, p.Create(t, "plot.png", "x").Path, map[string]string{objstore.TypeHeader: "image/png"})
	moved, err := p.Rename(t.Context(), p.Create(t, "draft.json", "x"), ufstest.NewDraft("index.html"), ufs.Absent)
	ufstest.Must(t, err)
	p.wantHeaders(t, moved.Path, map[string]string{objstore.TypeHeader: "text/html"})

	full := ufstest.NewDraft("full")
	full.Headers = map[string]string{"x-amz-meta-a": strings.Repeat("x", 2030)}
	appended := ufstest.NewDraft("full")
	appended.Amends = true
	p.Write(t, appended, p.Write(t, full, ufs.Absent, "x").Tag, "xy")
	p.wantHeaders(t, "full", full.Headers)
}

func TestWriteUnderAPolicy(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.MinIO), map[string]string{
		optSSEKMSKey: testenv.KMSKey, optStorageClass: "REDUCED_REDUNDANCY", optACL: "bucket-owner-full-control", optTags: "team=m l",
	})
	p.proxy.Inject(func(r *http.Request, op string) testenv.Fault {
		makes := r.Method == http.MethodPost && r.URL.Query().Has("uploads") || r.Method == http.MethodPut && !r.URL.Query().Has("uploadId")
		unsigned := r.Header.Get(objstore.TypeHeader) != "" && !strings.Contains(r.Header.Get("Authorization"), "content-type") // as Ceph minds
		for _, name := range []string{objstore.SSEHeader, objstore.KMSKeyHeader, objstore.ClassHeader, "X-Amz-Acl", objstore.TagsHeader} {
			if makes && r.Header.Get(name) == "" || unsigned {
				t.Errorf("%s %s lacks %s, or a signature of its type", op, r.URL, name)
				return testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"}
			}
		}
		return testenv.Fault{}
	})
	want := map[string]string{objstore.SSEHeader: sseKMS, objstore.ClassHeader: "REDUCED_REDUNDANCY", objstore.TagsHeader: "team=m%20l"}
	for name, change := range p.changes(t) {
		info, err := change(p.plant(t, name, "old"))
		if p.wantChanged(t, name, info, err); info.Path != "" {
			p.wantHeaders(t, name, want)
		}
	}
	d := ufstest.NewDraft("own.txt")
	d.Headers = map[string]string{"x-amz-tagging": "a=b"}
	p.wantHeaders(t, p.Write(t, d, ufs.Absent, "x").Path, map[string]string{objstore.TagsHeader: "a=b&team=m%20l"})
	_, err := p.Mkdir(t.Context(), "dir", attr.Change{})
	ufstest.Must(t, err)
}

func TestPolicyOptions(t *testing.T) {
	for _, options := range []map[string]string{
		{optSSE: "yes"},
		{optSSE: sseS3, optSSEKMSKey: "k"},
		{optSSE: sseS3, optSSECKeyEnv: "KEY"},
		{optStorageClass: "GLACIER"},
		{optTags: "team"},
		{optTags: "a=100%"},
		{optACL: "private\r\nX: y"},
	} {
		if _, err := parse(ufs.Config{URI: "s3://b", Options: options}); !errors.Is(err, errs.Invalid) {
			t.Errorf("%q: %v", options, err)
		}
	}
}

// amendments returns the changes that keep an object's properties. They return its new path.
func (p *proxied) amendments(t *testing.T) map[string]func(old ufs.Info) (string, error) {
	t.Helper()
	return map[string]func(ufs.Info) (string, error){
		"append": func(old ufs.Info) (string, error) {
			d := ufstest.NewDraft(old.Path)
			d.Amends = true
			_, err := p.Put(t.Context(), d, old.Tag, strings.NewReader("xy"), 2)
			return d.Path, err
		},
		"rename": func(old ufs.Info) (string, error) {
			_, err := p.Rename(t.Context(), old, ufstest.NewDraft(old.Path+"2"), ufs.Absent)
			return old.Path + "2", err
		},
	}
}

// TestHiddenTags has the answers that Amazon documents for credentials without s3:GetObjectTagging.
func TestHiddenTags(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.MinIO), nil)
	var granted atomic.Bool
	p.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		replaces := r.Header.Get(objstore.TagsHeader+"-Directive") == "REPLACE"
		copiesTags := strings.Contains(r.Header.Get(copySourceHeader), "tagged") && !replaces
		if !granted.Load() && (r.URL.Query().Has("tagging") || copiesTags) {
			return testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"}
		}
		return testenv.Fault{SetHeaders: map[string]string{objstore.TagsHeader + "-Count": ""}}
	})
	for name, change := range p.amendments(t) {
		granted.Store(false)
		_, err := change(p.Create(t, name+"-plain", "x"))
		ufstest.Must(t, err)
		d := ufstest.NewDraft(name + "-tagged")
		d.Headers = map[string]string{objstore.TagsHeader: "a=b"}
		old := p.Write(t, d, ufs.Absent, "x")
		if _, err := change(old); !errors.Is(err, errs.Permission) || !strings.Contains(err.Error(), "s3:GetObjectTagging") {
			t.Fatalf("%s: %v", name, err)
		}
		granted.Store(true)
		path, err := change(old)
		ufstest.Must(t, err)
		p.wantHeaders(t, path, d.Headers)
	}
}

// withACLs adds the ACL "public-read" to MinIO, which has only the private one.
func (p *proxied) withACLs(public *sync.Map) {
	const grant = `<Grant><Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="Group"><URI>all</URI></Grantee>` +
		`<Permission>READ</Permission></Grant></AccessControlList>`
	p.proxy.Inject(func(r *http.Request, op string) testenv.Fault {
		q, name := r.URL.Query(), r.URL.Path[strings.LastIndexByte(r.URL.Path, '/')+1:]
		if op == testenv.OpPut && !q.Has("uploadId") && !q.Has("acl") {
			public.Store(name, r.Header.Get("X-Amz-Grant-Read") == `uri="all"`)
		}
		if is, _ := public.Load(name); !q.Has("acl") || op == testenv.OpGet && is != true {
			return testenv.Fault{}
		}
		return testenv.Fault{Modify: func(resp *http.Response) {
			text, _ := io.ReadAll(resp.Body)
			_ = resp.Body.Close()
			body := strings.Replace(string(text), "</AccessControlList>", grant, 1)
			if op == testenv.OpPut {
				body = ""
			}
			resp.StatusCode, resp.Body, resp.ContentLength = http.StatusOK, io.NopCloser(strings.NewReader(body)), -1
			resp.Header.Del("Content-Length")
		}}
	})
}

func TestACLsStay(t *testing.T) {
	t.Parallel()
	p, public := newProxied(t, shared.Server(t, testenv.MinIO), nil), &sync.Map{}
	p.withACLs(public)
	for name, change := range p.amendments(t) {
		for _, want := range []bool{true, false} {
			old := p.Create(t, fmt.Sprint(name, want), "x")
			public.Store(old.Path, want)
			path, err := change(old)
			if got, _ := public.Load(path); err != nil || got != want {
				t.Errorf("%s is public: %v, %v", path, got, err)
			}
		}
	}
	old := p.Create(t, "replaced", "x")
	public.Store(old.Path, true)
	p.Write(t, ufstest.NewDraft(old.Path), old.Tag, "secret")
	if got, _ := public.Load(old.Path); got != false {
		t.Error("new contents have the ACL of the old ones")
	}
}

func TestNoRequestsForTagsAndACLsThatAreNotThere(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.MinIO), nil)
	p.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if q := r.URL.Query(); (q.Has("acl") || q.Has("tagging")) && !ufs.IsTemp(r.URL.Path) {
			t.Errorf("%s %s", r.Method, r.URL)
		}
		return testenv.Fault{}
	})
	for name, change := range p.amendments(t) {
		_, err := change(p.Create(t, name, "x"))
		ufstest.Must(t, err)
	}
}
