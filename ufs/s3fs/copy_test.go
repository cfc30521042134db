package s3fs

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"millrace/internal/errs"
	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
	"millrace/ufs/ufstest"
)

func TestServerCopiesWhatCannotBeRead(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	p.proxy.Inject(func(r *http.Request, _ string) (f testenv.Fault) {
		if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, "/from") {
			f.Cut = 1
		}
		return f
	})
	moved, err := p.Rename(t.Context(), p.plant(t, "from", "data"), ufstest.NewDraft("to"), ufs.Absent)
	ufstest.Must(t, err)
	p.Want(t, moved, "data")
}

func TestRenameOfAnOutdatedSource(t *testing.T) {
	t.Parallel()
	p := newProxied(t, shared.Server(t, testenv.S3Server), nil)
	data := ufstest.Text(1, 2*objstore.MaxCopyByPut)
	from := p.plant(t, "from", data)
	for _, size := range []int64{0, 1, objstore.MaxCopyByPut + 1} {
		shorter := from
		shorter.Size = size
		if _, err := p.Rename(t.Context(), shorter, ufstest.NewDraft("to"), ufs.Absent); !errors.Is(err, errs.Stale) {
			t.Errorf("listed with %d bytes: %v", size, err)
		}
		p.Want(t, from, data)
	}

	from.Path = "removed"
	p.proxy.Inject(func(r *http.Request, _ string) (f testenv.Fault) {
		if r.Method == http.MethodHead && strings.HasSuffix(r.URL.Path, "/removed") { // as to those who may not list the bucket
			f.Status = http.StatusForbidden
		}
		return f
	})
	if _, err := p.Rename(t.Context(), from, ufstest.NewDraft("to"), ufs.Absent); !errors.Is(err, errs.NotFound) {
		t.Errorf("removed: %v", err)
	}
	p.wantLeft(t, 1, 0)
}
