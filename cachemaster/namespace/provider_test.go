package namespace

import (
	"context"
	"errors"
	"iter"
	"slices"
	"testing"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/memufs"
	"millrace/internal/errs"
	"millrace/ufs"
)

// oneFile provides a mount that has the file "f" and no under-store.
type oneFile struct{ provider }

func (oneFile) stat(_ context.Context, _ uint64, at Place, _ bool) (statAnswer, error) {
	if at.Path != "f" {
		return statAnswer{err: errs.NotFound}, nil
	}
	return statAnswer{info: ufs.Info{Path: "f", Type: ufs.File}}, nil
}

func (oneFile) list(_ context.Context, _ uint64, at Place, _ listQuery) iter.Seq2[File, error] {
	return func(yield func(File, error) bool) {
		yield(File{Path: Absolute(string(at.Mount.Path), "f"), Mount: at.Mount, Info: ufs.Info{Path: "f", Type: ufs.File}}, nil)
	}
}

// TestOtherProvider: a mount of another kind takes its place among those of under-stores.
func TestOtherProvider(t *testing.T) {
	t.Parallel()
	n, ctx := bareNamespace(t, DefaultConfig(), memufs.New(map[string]string{"a": "1", "m/hidden": "2", "z": "3"}), fsm.FreshTTL), t.Context()
	st := n.state()
	st.Mounts = append(st.Mounts, fsm.Mount{ID: 2, Path: "/m", URI: "other:"})
	n.providerOf = func(m fsm.Mount) provider { return map[uint64]provider{1: ufsProvider{n}, 2: oneFile{}}[m.ID] }

	if f, err := n.Stat(ctx, "/m/f", false); err != nil || f.Mount.ID != 2 {
		t.Errorf("%+v, %v", f, err)
	}
	if _, err := n.Stat(ctx, "/m/hidden", false); !errors.Is(err, errs.NotFound) {
		t.Errorf("below the mount: %v", err)
	}
	var got []string
	for _, list := range []iter.Seq2[File, error]{n.Files(ctx, "/", Part{}, nil), n.Children(ctx, "/m", nil), n.Ordered(ctx, "/m", Part{}, nil)} {
		for f, err := range list {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, f.Path)
		}
	}
	if want := []string{"/a", "/m/f", "/z", "/m/f", "/m/f"}; !slices.Equal(got, want) {
		t.Errorf("listed %q, want %q", got, want)
	}
}
