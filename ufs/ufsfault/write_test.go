package ufsfault

import (
	"errors"
	"strings"
	"testing"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/localfs"
)

func TestWriteFaults(t *testing.T) {
	options := map[string]string{ufs.OptionWrite: ufs.WriteThrough, ufs.OptionMaxRequests: "1000"}
	next, err := localfs.Open(t.Context(), ufs.Config{URI: "file://" + t.TempDir(), Options: options})
	if err != nil {
		t.Fatal(err)
	}
	s := New(next, func(c Call) Fault { return Fault{Err: errs.Throttled, Done: c == Call{Op: "Put", Path: "done"}} })
	if _, ok := ufs.As[ufs.Uploader](s); ok {
		t.Error("the wrapper offers more than the store")
	}
	w, _ := ufs.As[ufs.Writer](s)
	for path, want := range map[string]error{"done": nil, "refused": errs.NotFound} {
		if _, err := w.Put(t.Context(), ufs.Draft{Path: path, ID: "a"}, ufs.Absent, strings.NewReader("x"), 1); !errors.Is(err, errs.Throttled) {
			t.Errorf("Put of %s: %v", path, err)
		}
		if _, err := next.Stat(t.Context(), path); !errors.Is(err, want) {
			t.Errorf("Stat of %s: %v, want %v", path, err, want)
		}
	}
}
