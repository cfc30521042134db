package attrindex

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"millrace/cachemaster/internal/manifest"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/ufs"
	"millrace/ufs/s3fs"
)

// bucket returns a function that makes the index of one more cluster.
func bucket(t *testing.T) (*testenv.Bucket, func() *Index) {
	t.Helper()
	server := testenv.StartS3(t)
	b, options := server.Bucket(t, "data"), server.Options(t)
	options[ufs.OptionWrite] = ufs.WriteThrough
	store, err := s3fs.Open(t.Context(), ufs.Config{URI: b.URI(""), Options: options})
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, store.Close()) })
	return b, func() *Index {
		return New(func(context.Context) (ufs.Store, func(), error) { return store, func() {}, nil })
	}
}

func line(path string, mode uint32, changedNs int64) *manifest.Line {
	l := manifest.NewLine(path, mode&syscall.S_IFMT, "", attr.Change{Mode: new(mode &^ syscall.S_IFMT)})
	l.ChangedNs = changedNs
	return l
}

func wantModes(t *testing.T, x *Index, want string) {
	t.Helper()
	_, err := x.Refresh(t.Context())
	var got []string
	for _, l := range x.lines.Values() {
		got = append(got, fmt.Sprintf("%s=%o", l.Path, *l.Mode))
	}
	if err != nil || strings.Join(got, " ") != want {
		t.Fatalf("the index has %q, %v, want %q", got, err, want)
	}
}

func TestClustersShareAnIndex(t *testing.T) {
	t.Parallel()
	_, cluster := bucket(t)
	a, b := cluster(), cluster()
	a.Set(line("both", 0o100600, 2))
	a.Set(line("gone", 0o100600, 1))
	b.Set(line("both", 0o100666, 1))
	b.Set(line("d/", 0o40700, 1))
	b.Set(&manifest.Line{Path: "gone", ChangedNs: 2})
	must.OK(t, errors.Join(a.Save(t.Context()), b.Save(t.Context())))
	wantModes(t, a, "both=600 d/=700")
	a.Set(&manifest.Line{Path: "both", ChangedNs: 3})
	a.Set(&manifest.Line{Path: "d/", ChangedNs: 3})
	must.OK(t, a.Save(t.Context()))
	if wantModes(t, b, ""); b.stored.Type != 0 {
		t.Error("an empty index stays in the bucket")
	}
}

func TestForgedIndexGivesNoRights(t *testing.T) {
	t.Parallel()
	b, cluster := bucket(t)
	b.Put(t, Name, encode([]*manifest.Line{line("disk", 0o60666, 1), line("sh", 0o106755, 1)}))
	wantModes(t, cluster(), "sh=755")
}

func TestDamagedIndexIsNotOverwritten(t *testing.T) {
	t.Parallel()
	b, cluster := bucket(t)
	b.Put(t, Name, encode([]*manifest.Line{line("f", 0o100600, 1)})[:30])
	x := cluster()
	x.Set(line("g", 0o100600, 1))
	for range 2 {
		if err := x.Save(t.Context()); !errors.Is(err, errs.Corrupt) {
			t.Fatalf("the save: %v", err)
		}
	}
	b.Delete(t, Name)
	must.OK(t, x.Save(t.Context()))
	wantModes(t, cluster(), "g=600")
}
