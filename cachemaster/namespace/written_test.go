package namespace

import (
	"context"
	"errors"
	"testing"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/ufs"
)

// overtakenStore has something happen while the answer to a lookup is on its way.
type overtakenStore struct {
	ufs.Store

	meanwhile func()
}

func (s *overtakenStore) Stat(ctx context.Context, p string) (ufs.Info, error) {
	defer s.meanwhile()
	return s.Store.Stat(ctx, p)
}

func TestWriteOvertakesAnswers(t *testing.T) {
	t.Parallel()
	mem := memufs.New(map[string]string{"other": "1"})
	s := &overtakenStore{Store: mem}
	n := bareNamespace(t, DefaultConfig(), s, fsm.FreshNever)
	write := func(p string) {
		mem.Set(p[1:], "new")
		n.Wrote([]string{p}, nil)
	}
	stat := func(p string, want error) {
		t.Helper()
		if _, err := n.Stat(t.Context(), p, false); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", p, err, want)
		}
	}
	s.meanwhile = func() { write("/f") }
	stat("/f", errs.NotFound)
	stat("/f", nil)

	at, _ := n.PlaceOf("/d")
	if _, err := n.MakeDir(at, func() (ufs.Info, error) { write("/d/f"); return ufs.Info{Path: "d", Type: ufs.Dir}, nil }); err != nil {
		t.Fatal(err)
	}
	stat("/d/f", nil)
}
