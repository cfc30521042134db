package tier

import (
	"testing"
	"time"

	"millrace/block"
	"millrace/internal/must"
	"millrace/internal/objmeta"
)

func typed(kind string) objmeta.Metadata {
	return objmeta.New(map[string]string{"content-type": kind}, time.Unix(1, 0), 0)
}

func TestMetadataOutlastsRestarts(t *testing.T) {
	dir := t.TempDir()
	s := openStore(t, dir, 64*mib)
	small, large := testFile("small", "v", 10), testFile("large", "v", wholeLimit+1)
	if s.SetMetadata(small.ID, typed("a")) {
		t.Error("it is kept without a page")
	}
	fill(t, s, small)
	must.OK(t, fillRange(s, large, block.Extent{Length: block.PageSize}))
	for _, f := range []File{small, large} {
		if !s.SetMetadata(f.ID, typed("old")) || !s.SetMetadata(f.ID, typed(f.Path)) {
			t.Fatalf("that of %s is refused", f.Path)
		}
	}
	for _, from := range []string{"the log", "a snapshot"} {
		abandon(t, s)
		s = openStore(t, dir, 64*mib)
		for _, f := range []File{small, large} {
			if got := s.Metadata(f.ID); got != typed(f.Path) {
				t.Errorf("from %s, %s has %q", from, f.Path, got)
			}
		}
		must.OK(t, s.dirs[0].compact(true))
	}
}

func TestMetadataMovesWithItsFile(t *testing.T) {
	root, f := t.TempDir(), testFile("f", "v", 10)
	s := twoTiers(t, root)
	fillIn(t, s, "mem", f)
	s.SetMetadata(f.ID, typed("a"))
	must.OK(t, moveTo(t, s, f, "ssd"))
	abandon(t, s)
	if got := twoTiers(t, root).Metadata(f.ID); got != typed("a") {
		t.Errorf("it has %q", got)
	}
}
