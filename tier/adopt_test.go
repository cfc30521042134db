package tier

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/vfs"
)

// draftOf writes the bytes of f into the folder drafts of dir.
func draftOf(t *testing.T, dir string, f File) (path string, crcs []uint32) {
	t.Helper()
	data := make([]byte, f.Length)
	content(f, data, 0)
	for off := int64(0); off < f.Length; off += block.PageSize {
		crcs = append(crcs, block.Checksum(data[off:min(off+block.PageSize, f.Length)]))
	}
	path = filepath.Join(dir, "drafts", f.ID.String())
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, data, 0o600)); err != nil {
		t.Fatal(err)
	}
	return path, crcs
}

// adoptFrom has s adopt f from dir, and checks that the draft is gone exactly if it did.
func adoptFrom(t *testing.T, s *Store, dir string, f File) error {
	t.Helper()
	path, crcs := draftOf(t, dir, f)
	err := s.Adopt(t.Context(), f, path, crcs)
	if left := os.Remove(path) == nil; left != (err != nil) {
		t.Fatalf("Adopt returned %v; the draft is still there: %t", err, left)
	}
	return err
}

func mustAdopt(t *testing.T, s *Store, dir string, f File) {
	t.Helper()
	if err := adoptFrom(t, s, dir, f); err != nil {
		t.Fatal(err)
	}
	mustRead(t, s, f, int(f.Geometry().Pages()))
}

func TestAdoptedFilesSurviveAKill(t *testing.T) {
	dir, whole := t.TempDir(), 0
	s := openStore(t, dir, 128*mib, withFS(quick()), func(o *Options, _ *Config) {
		o.OnChange = func(b BlockState) {
			if b.Whole {
				whole++
			}
		}
	})
	files := []File{testFile("byte", "1", 1), testFile("pages", "1", 5*page+7), testFile("blocks", "1", wholeLimit+page+1)}
	for _, f := range files {
		mustAdopt(t, s, dir, f)
	}
	if whole != 4 {
		t.Errorf("%d whole blocks were reported, want 4", whole)
	}
	checkLedger(t, s)
	unfinished, _ := draftOf(t, dir, testFile("unfinished", "1", 5))
	abandon(t, s)
	s = openStore(t, dir, 128*mib, withFS(quick()), withBoot(2))
	s.upkeep()
	for _, f := range files {
		mustRead(t, s, f, int(f.Geometry().Pages()))
	}
	if err := os.Remove(unfinished); err != nil {
		t.Errorf("the store did not leave the drafts alone: %v", err)
	}
	checkLedger(t, s)
}

func TestAdoptObeysRulesAndCapacity(t *testing.T) {
	dir := t.TempDir()
	s := openStore(t, dir, 8*mib, withFS(quick()), withRules(rulesOf(t, "/m/pinned pin=yes", "/m/few quota=2MiB")))
	mustAdopt(t, s, dir, testFile("pinned/a", "1", mib))
	for i := range 4 {
		mustAdopt(t, s, dir, testFile(fmt.Sprint("few/", i), "1", mib))
	}
	wantUsage(t, s, "few", 2*mib, 0)
	wantRefusal(t, adoptFrom(t, s, dir, testFile("few/large", "1", 3*mib)), errs.NoSpace, "quota")
	for i := range 12 {
		mustAdopt(t, s, dir, testFile(fmt.Sprint("many/", i), "1", mib))
	}
	wantRefusal(t, adoptFrom(t, s, dir, testFile("huge", "1", 9*mib)), errs.NoSpace, "huge")
	wantUsage(t, s, "pinned", mib, mib)
	checkLedger(t, s)
}

func TestAdoptRefuses(t *testing.T) {
	root := t.TempDir()
	s := openTiers(t, root, []spec{{"ssd", SSD, 4 * mib}, {"hdd", HDD, 16 * mib}})
	dir, f := filepath.Join(root, "ssd"), testFile("a", "1", 2*page)
	wantRefusal(t, adoptFrom(t, s, t.TempDir(), f), errs.Unsupported, "no cache directory")
	wantRefusal(t, adoptFrom(t, s, dir, testFile("empty", "1", 0)), errs.Unsupported, "no pages")
	wantRefusal(t, adoptFrom(t, s, dir, testFile("large", "1", 5*mib)), errs.Unsupported, "another cache directory")
	path, crcs := draftOf(t, dir, f)
	wantRefusal(t, s.Adopt(t.Context(), f, path, crcs[:1]), errs.Invalid, "1 checksums for 2 pages")
	wantRefusal(t, s.Adopt(t.Context(), testFile("a", "1", 2*page-1), path, crcs), errs.Invalid, "the local file has")
	if err := fillRange(s, f, block.Extent{Length: 1}); err != nil {
		t.Fatal(err)
	}
	wantRefusal(t, adoptFrom(t, s, dir, f), errs.Unsupported, "cached already")
	fill(t, s, f)
	wantRefusal(t, adoptFrom(t, s, dir, f), errs.Unsupported, "cached already")
	checkLedger(t, s)
}

func TestAdoptOnAFailingDisk(t *testing.T) {
	dir, disk, f := t.TempDir(), vfs.Faulty(quick()), testFile("a", "1", 3*page)
	s := openStore(t, dir, 8*mib, withFS(disk))
	for _, op := range []string{"open", "mkdir", "rename", "write"} {
		disk.Set(vfs.Rule{Ops: []string{op}, Err: "EIO"})
		if adoptFrom(t, s, dir, f) == nil {
			t.Fatalf("adopted although each %s fails", op)
		}
		disk.Set()
		mustRead(t, s, f, 0)
		checkLedger(t, s)
	}
	mustAdopt(t, s, dir, f)
	disk.Set(vfs.Rule{Ops: []string{"syncfs"}, Err: "EIO"})
	s.upkeep()
	if n := s.Stats().DoubtedPages; n != 3 {
		t.Errorf("%d pages are suspect after a failed sync, want 3", n)
	}
}

func TestAdoptBesideAFill(t *testing.T) {
	dir := t.TempDir()
	s := openStore(t, dir, 16*mib, withFS(quick()))
	for i := range 40 {
		f := testFile(fmt.Sprint(i), "1", 2*page+1)
		path, crcs := draftOf(t, dir, f)
		var adopted, filled error
		var both sync.WaitGroup
		both.Go(func() { filled = fillRange(s, f, f.Geometry().Whole()) })
		both.Go(func() { adopted = s.Adopt(t.Context(), f, path, crcs) })
		both.Wait()
		if filled != nil || adopted != nil && !errors.Is(adopted, errs.Unsupported) {
			t.Fatalf("fill: %v; adopt: %v", filled, adopted)
		}
		os.Remove(path)
		mustRead(t, s, f, 3)
	}
	checkLedger(t, s)
}

func TestSetAside(t *testing.T) {
	dir := t.TempDir()
	s := openStore(t, dir, 16*mib, withFS(quick()))
	fillBelow(t, s, "a", 14)
	for _, step := range []struct{ aside, limit int64 }{{6 * mib, 10 * mib}, {99 * mib, minCapacity}, {0, 16 * mib}} {
		s.SetAside(dir+"/", step.aside)
		if got := s.Status()[0].Limit; got != step.limit {
			t.Fatalf("with %d bytes set aside the limit is %d, want %d", step.aside, got, step.limit)
		}
		s.upkeep()
		if used := s.Status()[0].Used; used > step.limit {
			t.Fatalf("%d bytes are used of %d", used, step.limit)
		}
	}
}
