package azurefs

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path"
	"strings"
	"sync"
	"testing"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/ufstest"
)

// These test what other programs do to a container.

func body(text string) io.ReadSeekCloser { return streaming.NopCloser(strings.NewReader(text)) }

// plainClient returns another program's client of the container.
func plainClient(t *testing.T, w ufstest.Writing) *container.Client {
	t.Helper()
	b := w.Store.(*store).bucket
	c, err := container.NewClientWithSharedKeyCredential(b.container.URL(), b.access.signer, &container.ClientOptions{Transport: &b.http.Client})
	ufstest.Must(t, err)
	return c
}

func testSameBytes(t *testing.T, c *testenv.Cloud) {
	t.Helper()
	w, data := suiteOf(c).Fixture(t).Writing(t, nil), ufstest.Text(1, 3*sampleSize)
	other := plainClient(t, w)
	key := w.Store.(*store).bucket.Key("f")
	appendText := func(text string) {
		_, err := other.NewAppendBlobClient(key).AppendBlock(t.Context(), body(text), nil)
		ufstest.Must(t, err)
	}
	newLog := func(text string) {
		_, err := other.NewAppendBlobClient(key).Create(t.Context(), nil)
		ufstest.Must(t, err)
		appendText(text)
	}
	upload := func(text string) {
		_, err := other.NewBlockBlobClient(key).Upload(t.Context(), body(text), nil)
		ufstest.Must(t, err)
	}
	label := func() {
		_, err := other.NewBlobClient(key).SetMetadata(t.Context(), map[string]*string{"reviewed": new("yes")}, nil)
		ufstest.Must(t, err)
	}
	for _, tc := range []struct {
		name   string
		make   func(string)
		change func()
		same   bool
	}{
		{"labeled", upload, label, true},
		{"replaced", upload, func() { upload(ufstest.Text(2, len(data))) }, false},
		{"a labeled log", newLog, label, true},
		{"a growing log", newLog, func() { appendText("more") }, true},
		{"a new log with another beginning", newLog, func() { newLog("#" + data[1:]); appendText("more") }, false},
		{"a new log with another end", newLog, func() { newLog(data[:len(data)-1] + "#"); appendText("more") }, false},
		{"a new log in one block", newLog, func() { newLog(data + "more") }, false},
	} {
		tc.make(data)
		info, err := w.Stat(t.Context(), "f")
		ufstest.Must(t, err)
		read := func(offset int64) (string, error) {
			r, err := w.Read(t.Context(), ufs.Object{Path: "f", Tag: info.Tag, Length: info.Size}, block.Extent{Offset: offset, Length: 100})
			if err != nil {
				return "", err
			}
			got, err := io.ReadAll(r)
			return string(got), errors.Join(err, r.Close())
		}
		_, err = read(0)
		ufstest.Must(t, err)
		tc.change()
		if got, err := read(5000); tc.same && got != data[5000:5100] || !tc.same && !errors.Is(err, errs.Stale) {
			t.Errorf("%s: %q, %v", tc.name, got, err)
		}
	}
}

func testBlocksOfOthers(t *testing.T, c *testenv.Cloud) {
	t.Helper()
	w := suiteOf(c).Fixture(t).Writing(t, nil)
	b, data := w.Store.(*store).bucket, ufstest.Text(1, 25)
	b.WholeLimit = 10
	for _, id := range []string{"01", "0001", strings.Repeat("0", 64)} {
		_, err := plainClient(t, w).NewBlockBlobClient(b.Key(id)).StageBlock(t.Context(), base64.StdEncoding.EncodeToString([]byte(id)), body("left"), nil)
		ufstest.Must(t, err)
		if len(id) >= minBlockID {
			w.Want(t, w.Create(t, id, data), data)
		} else if err := w.Try(t.Context(), id, ufs.Absent, data); !errors.Is(err, errs.Invalid) || !strings.Contains(err.Error(), leftBlocksHint) {
			t.Errorf("beside a block with a tiny ID: %v", err)
		}
	}
}

func testArchived(t *testing.T, c *testenv.Cloud) {
	t.Helper()
	w := suiteOf(c).Fixture(t).Writing(t, nil)
	info := w.Create(t, "f", "x")
	_, err := plainClient(t, w).NewBlobClient(w.Store.(*store).bucket.Key("f")).SetTier(t.Context(), blob.AccessTierArchive, nil)
	ufstest.Must(t, err)
	_, err = w.Read(t.Context(), ufs.Object{Path: "f", Tag: info.Tag, Length: 1}, block.Extent{Length: 1})
	if errs.KindOf(err) != errs.Archived || !errors.Is(err, errs.Unsupported) {
		t.Errorf("the read ends with %v", err)
	}
}

// lake adds the ACLs of a hierarchical account to Azurite, and the requests of the Data Lake service that concern them.
type lake struct {
	mu   sync.Mutex
	acls map[string]string // by paths; those of new files are missing
	dirs map[string]bool
	// refuses says that the credentials may set no ACL.
	refuses bool
}

const defaultACL = "user::rw-,group::r--,other::r--"

func (l *lake) serve(w http.ResponseWriter, r *http.Request, server http.Handler) {
	l.mu.Lock()
	defer l.mu.Unlock()
	q, name := r.URL.Query(), r.URL.Path
	switch {
	case q.Get("restype") == "account":
		w.Header().Set("X-Ms-Is-Hns-Enabled", "true")
	case q.Get("resource") == "directory":
		l.dirs[name] = true
		w.WriteHeader(http.StatusCreated)
	case r.Method == http.MethodPatch && l.refuses:
		w.Header().Set("X-Ms-Error-Code", "AuthorizationPermissionMismatch")
		w.WriteHeader(http.StatusForbidden)
	case r.Method == http.MethodPatch && q.Get("action") == "setAccessControl":
		l.acls[name] = r.Header.Get("X-Ms-Acl")
	case r.Header.Get("X-Ms-Rename-Source") != "":
		l.rename(w, r, server)
	default:
		if r.Method == http.MethodPut && q.Get("comp") != "block" {
			delete(l.acls, name)
		}
		w.Header().Set("X-Ms-Acl", cmp.Or(l.acls[name], defaultACL))
		server.ServeHTTP(w, r)
	}
}

func (l *lake) rename(w http.ResponseWriter, r *http.Request, server http.Handler) {
	if !l.dirs[path.Dir(r.URL.Path)] {
		w.Header().Set("X-Ms-Error-Code", "RenameDestinationParentPathNotFound")
		w.WriteHeader(http.StatusNotFound)
		return
	}
	ask := func(method, name string, h http.Header, data []byte) *httptest.ResponseRecorder {
		answer := httptest.NewRecorder()
		req := httptest.NewRequestWithContext(r.Context(), method, (&url.URL{Path: name, RawQuery: os.Getenv(testenv.AzureSASEnv)}).String(), bytes.NewReader(data))
		req.Header = h
		server.ServeHTTP(answer, req)
		return answer
	}
	source, _ := url.Parse("/account" + r.Header.Get("X-Ms-Rename-Source"))
	answer := ask(http.MethodGet, source.Path, http.Header{"If-Match": r.Header["X-Ms-Source-If-Match"]}, nil)
	if answer.Code == http.StatusOK {
		h := http.Header{"X-Ms-Blob-Type": {"BlockBlob"}, "If-Match": r.Header["If-Match"], "If-None-Match": r.Header["If-None-Match"]}
		answer = ask(http.MethodPut, r.URL.Path, h, answer.Body.Bytes())
	}
	if answer.Code == http.StatusCreated {
		ask(http.MethodDelete, source.Path, http.Header{}, nil)
		l.acls[r.URL.Path] = l.acls[source.Path]
	}
	w.Header().Set("X-Ms-Error-Code", answer.Header().Get("X-Ms-Error-Code"))
	w.WriteHeader(answer.Code)
}

func testACLs(t *testing.T, c *testenv.Cloud) {
	t.Helper()
	const private = "user::rw-,user:ann:r--,group::---,mask::r--,other::---"
	l := &lake{acls: make(map[string]string), dirs: make(map[string]bool)}
	c.Intercept(l.serve)
	w := suiteOf(c).Fixture(t).Writing(t, nil)
	b := w.Store.(*store).bucket
	root := "/account/container/" + b.Prefix
	check := func(what string, info ufs.Info, data string) {
		t.Helper()
		if w.Want(t, info, data); l.acls[root+info.Path] != private {
			t.Errorf("after %s, the ACL is %q", what, cmp.Or(l.acls[root+info.Path], defaultACL))
		}
	}
	info, taken := w.Create(t, "a? ", "old"), w.Create(t, "d/taken", "x")
	l.acls[root+info.Path], l.refuses = private, true
	taken = w.Write(t, ufstest.NewDraft(taken.Path), taken.Tag, "has the default ACL")
	if err := w.Try(t.Context(), info.Path, info.Tag, "new"); !errors.Is(err, errs.Permission) || errors.Is(err, ufs.ErrUnconfirmed) {
		t.Errorf("a write that cannot keep the ACL: %v", err)
	}
	check("a refused write", info, "old")
	l.refuses = false
	info = w.Write(t, ufstest.NewDraft(info.Path), info.Tag, "new")
	check("a write", info, "new")
	if _, err := w.Rename(t.Context(), info, ufstest.NewDraft(taken.Path), ufs.Absent); !errors.Is(err, errs.Stale) {
		t.Errorf("a rename to a name that is taken: %v", err)
	}
	info, err := w.Rename(t.Context(), info, ufstest.NewDraft("e/b? "), ufs.Absent)
	ufstest.Must(t, err)
	check("a rename", info, "new")
	info, err = w.Store.(*store).Copy(t.Context(), ufs.Object{Path: info.Path, Tag: info.Tag, Length: 3}, ufstest.NewDraft("c"), ufs.Absent)
	ufstest.Must(t, err)
	check("a copy", info, "new")
	b.WholeLimit = 2
	check("a write in parts", w.Write(t, ufstest.NewDraft("c"), info.Tag, "parts"), "parts")
	w.WantNames(t, "", "c", "d/", "e/")
}
