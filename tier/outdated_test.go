package tier

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/block"
)

func TestOutdatedVersionsLeavePinAndQuota(t *testing.T) {
	s := openTiers(t, t.TempDir(), []spec{{"ssd", SSD, 8 * mib}})
	rules := rulesOf(t, "/m/a pin=yes quota=2MiB")
	s.SetRules(rules)
	counts := func(want int64) {
		t.Helper()
		if u := s.RuleUsage()[0]; u.Cached != want || u.Pinned != want {
			t.Fatalf("the rule counts %+v, want %d", u, want)
		}
		checkAccounts(t, s)
	}
	fillBelow(t, s, "a", 2)
	gone, pages := testFile("a/0", "1", mib), int(mib/block.PageSize)
	s.MarkOutdated(gone.ID)
	s.MarkOutdated(gone.ID)
	counts(mib)
	s.MarkCurrent(gone.ID)
	s.MarkCurrent(gone.ID)
	counts(2 * mib)

	s.MarkOutdated(gone.ID)
	s.GiveWay(1)
	s.TakeBack(1)
	s.SetRules(rules)
	s.review(t.Context())
	counts(mib)
	c := s.Claim()
	mustLoad(t, s, c, testFile("a/new", "1", mib))
	c.Release()
	counts(2 * mib)
	mustRead(t, s, gone, pages)

	for i := 0; s.Stats().EvictedBytes == 0; i++ {
		fillBelow(t, s, "b", i)
	}
	if _, n := s.Cached(gone.ID); n != 0 {
		t.Error("the outdated version was not evicted first")
	}
	counts(2 * mib)
}

func TestVersions(t *testing.T) {
	s := openTiers(t, t.TempDir(), []spec{{"ssd", SSD, 8 * mib}})
	ids := map[string][]block.FileID{}
	for _, f := range []File{
		testFile("a", "1", 1), testFile("a.x", "1", 1), testFile("a/1", "1", 1), testFile("a/1", "2", 1), testFile("a/2", "1", 1), testFile("b", "1", 1),
	} {
		fill(t, s, f)
		ids[f.Path] = append(ids[f.Path], f.ID)
	}
	s.MarkOutdated(ids["a/2"][0])
	all := []Versions{{"a", ids["a"]}, {"a/1", ids["a/1"]}, {"a/2", nil}}
	for i, after := range []string{"", "a", "a/1"} {
		var got []Versions
		for v := range s.VersionsBelow(Place{1, "a"}, after) {
			got = append(got, v)
		}
		one, _ := s.VersionsOf(Place{1, all[i].Path})
		if d := cmp.Diff(all[i:], got) + cmp.Diff(all[i], one); d != "" {
			t.Errorf("after %q: %s", after, d)
		}
	}
	if v, ok := s.VersionsOf(Place{1, "a/"}); ok {
		t.Errorf("a name that is not cached has %v", v)
	}
}
