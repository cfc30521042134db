package s3fs

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
	"millrace/ufs/ufstest"
)

func TestRemoveDirectoryWithHadoopsMarks(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	out := ufs.Info{Path: "out", Type: ufs.Dir}
	p.plant(t, "out/_temporary"+objstore.FolderMark, "")
	part := p.plant(t, "out/part", "")
	if err := p.Remove(t.Context(), out, true); !errors.Is(err, errs.NotEmpty) {
		t.Fatalf("with a file in it: %v", err)
	}
	ufstest.Must(t, p.Remove(t.Context(), part, true))
	ufstest.Must(t, p.Remove(t.Context(), out, true))
	if _, err := p.Stat(t.Context(), "out"); !errors.Is(err, errs.NotFound) {
		t.Errorf("it is still there: %v", err)
	}
}

// A server on a file system cannot hold such an object, so its lists are made to say so.
func TestRemoveLeavesADirectoryThatHasBytes(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	p.plant(t, "data/", "")
	p.proxy.Inject(func(*http.Request, string) testenv.Fault {
		return testenv.Fault{Modify: func(resp *http.Response) {
			text, _ := io.ReadAll(resp.Body) // a part of it fails the list
			_ = resp.Body.Close()
			resp.Body = io.NopCloser(bytes.NewReader(bytes.ReplaceAll(text, []byte("<Size>0<"), []byte("<Size>7<"))))
		}}
	})
	err := p.Remove(t.Context(), ufs.Info{Path: "data", Type: ufs.Dir}, true)
	if !errors.Is(err, errs.NotEmpty) || !strings.Contains(err.Error(), "has 7 bytes") {
		t.Errorf("got %v", err)
	}
	if n := p.proxy.Snapshot().Delete; n > 0 {
		t.Errorf("%d objects were deleted", n)
	}
}
