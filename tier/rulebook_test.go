package tier

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/rule"
)

// rulesOf reads lines like "/m/a pin=yes". The files of the tests are below /m.
func rulesOf(t testing.TB, lines ...string) Rules {
	t.Helper()
	var all []rule.Rule
	for _, line := range lines {
		words := strings.Fields(line)
		r := rule.Rule{Path: words[0], Settings: map[string]string{}}
		for _, pair := range words[1:] {
			key, value, _ := strings.Cut(pair, "=")
			r.Settings[key] = value
		}
		all = append(all, r)
	}
	set, err := rule.NewSet(all)
	if err != nil {
		t.Fatal(err)
	}
	return Rules{Set: set, Mounts: map[uint64]string{1: "/m"}, Share: 1}
}

func withRules(r Rules) opener { return func(o *Options, _ *Config) { o.Rules = r } }

func fillBelow(t *testing.T, s *Store, dir string, n int) {
	t.Helper()
	for i := range n {
		fill(t, s, testFile(fmt.Sprint(dir, "/", i), "1", mib))
	}
}

func wantUsage(t *testing.T, s *Store, path string, cached, pinned int64) {
	t.Helper()
	if _, n := s.Usage(1, path); n != cached || s.Pinned(1, path) != pinned {
		t.Fatalf("%s has %d bytes, %d pinned; want %d, %d", path, n, s.Pinned(1, path), cached, pinned)
	}
	checkAccounts(t, s)
}

func wantRefusal(t *testing.T, err error, kind errs.Kind, text string) {
	t.Helper()
	if errs.KindOf(err) != kind || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want %v and %q", err, kind, text)
	}
}

// checkAccounts counts anew what the rules count, in a store that nobody uses.
func checkAccounts(t *testing.T, s *Store) {
	t.Helper()
	b := s.rules.now()
	cached, pinned, inQuota, charged := map[*zone]int64{}, map[*zone]int64{}, map[*quota]int64{}, map[*dir]int64{}
	for p := range s.paths.from(nil) {
		z, d := b.zoneOf(p), s.dirOf(p)
		if z != nil && !p.isReplica() && !p.isOutdated() {
			cached[z] += p.ownedBytes()
			inQuota[z.quota] += p.ownedBytes()
		}
		p.all(func(u *unit) {
			if u.isKept() == (u.state.Load()&unitQueued != 0) || u.isKept() && (z == nil || !z.Pinned) {
				t.Fatalf("%s has a unit in the state %#x", p.path(), u.state.Load())
			}
			if u.isKept() {
				pinned[z] += u.cachedBytes()
				charged[d] += d.pinCharge(u)
			}
		})
	}
	for _, d := range s.dirs {
		if d.pinnedBytes() != charged[d] || d.overPinned() {
			t.Fatalf("%s counts %d pinned bytes, has %d, may have %d", d.root, d.pinnedBytes(), charged[d], d.pinLimit())
		}
	}
	if b == nil {
		return
	}
	for _, z := range b.zones {
		if z.cached.Load() != cached[z] || z.pinned.Load() != pinned[z] {
			t.Fatalf("%s counts %d bytes, %d pinned; it has %d, %d", z.Path, z.cached.Load(), z.pinned.Load(), cached[z], pinned[z])
		}
		if q := z.quota; q != nil && (q.cached.Load() != inQuota[q] || q.reserved != 0) {
			t.Fatalf("the quota of %s counts %d bytes, %d reserved; it has %d", z.Path, q.cached.Load(), q.reserved, inQuota[q])
		}
	}
}

func TestPinShare(t *testing.T) {
	s := openTiers(t, t.TempDir(), []spec{{"ssd", SSD, 16 * mib}}, func(_ *Options, c *Config) { c.PinShare = 0.25 })
	fillBelow(t, s, "a", 2)
	s.SetRules(rulesOf(t, "/m/a pin=yes"))
	fillBelow(t, s, "a", 5)
	wantUsage(t, s, "a", 5*mib, 4*mib)
	c := s.Claim()
	defer c.Release()
	wantRefusal(t, loadFor(s, c, testFile("a/more", "1", mib)), errs.NoSpace, "pin_share = 0.25 allows 4MiB")

	s.DropFile(testFile("a/0", "1", mib).ID)
	s.review(t.Context())
	wantUsage(t, s, "a", 4*mib, 4*mib)
	mustLoad(t, s, c, testFile("a/1", "2", mib)) // has the share of the older version
	fillBelow(t, s, "ab", 40)
	wantUsage(t, s, "a", 4*mib, 4*mib)

	s.SetRules(Rules{})
	fillBelow(t, s, "b", 60)
	wantUsage(t, s, "a", 0, 0)
}

func TestPinsHoldFromTheStart(t *testing.T) {
	root := t.TempDir()
	s := openTiers(t, root, []spec{{"ssd", SSD, 32 * mib}})
	fillBelow(t, s, "a", 4)
	fillBelow(t, s, "b", 20)
	fillBelow(t, s, "a", 5)
	abandon(t, s)
	s = openTiers(t, root, []spec{{"ssd", SSD, 8 * mib}}, withRules(rulesOf(t, "/ pin=yes", "/m/b pin=no")))
	wantUsage(t, s, "a", 5*mib, 5*mib)
}

func TestPinToMedium(t *testing.T) {
	s := openTiers(t, t.TempDir(), []spec{{"mem", Memory, 8 * mib}, {"hdd", HDD, 32 * mib}})
	before, after, beyond := testFile("a", "1", 2*mib), testFile("b", "1", 3*mib), testFile("c", "1", 3*mib)
	fill(t, s, before)
	wantAt(t, s, before, "hdd")
	s.SetRules(rulesOf(t, "/m pin=memory"))
	fill(t, s, after)
	s.review(t.Context())
	fill(t, s, beyond)
	s.review(t.Context())
	wantAt(t, s, before, "mem")
	wantAt(t, s, after, "mem")
	wantAt(t, s, beyond, "hdd")
	wantUsage(t, s, "", 8*mib, 8*mib)
	wantRefusal(t, s.Admits(before, HDD), errs.Invalid, "pin=memory of /m")
	s.DropFile(after.ID)
	s.review(t.Context())
	wantAt(t, s, beyond, "mem")
	mustRead(t, s, beyond, 12)
}

func TestQuota(t *testing.T) {
	s := openTiers(t, t.TempDir(), []spec{{"ssd", SSD, 32 * mib}})
	fillBelow(t, s, "a", 6)
	fillBelow(t, s, "a.b", 2)
	rules := rulesOf(t, "/m/a quota=8MiB", "/m/a/0 pin=yes")
	rules.Share = 0.5
	s.SetRules(rules)
	wantUsage(t, s, "a", 4*mib, mib)
	fillBelow(t, s, "a/scan", 40)
	wantUsage(t, s, "a", 4*mib, mib)
	wantUsage(t, s, "a.b", 2*mib, 0)
	c := s.Claim()
	defer c.Release()
	for i := range 3 {
		mustLoad(t, s, c, testFile(fmt.Sprint("a/job/", i), "1", mib))
	}
	wantRefusal(t, loadFor(s, c, testFile("a/job/3", "1", 1)), errs.NoSpace, "quota=8MiB of /m/a allows 4MiB")
	wantLost(t, c)
}

func TestAgeSurvivesMovesAndRestarts(t *testing.T) {
	root, specs, now := t.TempDir(), []spec{{"ssd", SSD, 8 * mib}, {"hdd", HDD, 8 * mib}}, time.Now()
	s := openTiers(t, root, specs, withFS(nil))
	old, young, exempt := testFile("old", "1", 1), testFile("young", "1", 1), testFile("x/old", "1", 1)
	for _, f := range []File{old, young, exempt} {
		fill(t, s, f)
		s.Renew(f.ID, now.Add(-25*time.Hour))
	}
	s.Renew(young.ID, now.Add(-20*time.Hour))
	if err := s.MoveTo(t.Context(), old.ID, HDD, nil); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = openTiers(t, root, specs, withRules(rulesOf(t, "/m expire=1d", "/m/x expire=never")))
	want := func(later time.Duration, files ...File) {
		t.Helper()
		if got := slices.Collect(s.Expired(t.Context(), now.Add(later), false)); !slices.Equal(got, files) {
			t.Errorf("after %v: %v have expired, want %v", later, got, files)
		}
	}
	want(0, old)
	want(time.Minute) // it does not look again so soon
	want(5*time.Hour, old, young)
}

func randomRules(t *testing.T, rnd *rand.Rand) Rules {
	t.Helper()
	pick := func(from ...string) string { return " " + from[rnd.IntN(len(from))] }
	var lines []string
	for _, path := range []string{"/", "/m/a", "/m/a/b", "/m/c"} {
		if rnd.IntN(3) > 0 {
			lines = append(lines, path+pick("", "pin=yes", "pin=no", "pin=memory", "pin=ssd")+
				pick("", "", "quota=1MiB", "quota=3MiB", "quota=none")+pick("", "", "", "skip=1*", "admit=1MiB"))
		}
	}
	return rulesOf(t, lines...)
}

// randomUse reads, loads, moves or drops a file, and returns it.
func randomUse(t *testing.T, s *Store, rnd *rand.Rand) File {
	t.Helper()
	n := rnd.IntN(12)
	length := []int64{1000, page, 2*page + 1, wholeLimit + 1}[n%4]
	f := testFileBlocks(fmt.Sprint([]string{"a/", "a/b/", "a.b/", "c/"}[rnd.IntN(4)], n), fmt.Sprint(rnd.IntN(10)/9), length, 2*page)
	f.Replica = n == 5
	if n == 7 && rnd.IntN(2) == 0 {
		f.Replica, f.Optional, f.Piecewise = true, true, true
	}
	e := block.Extent{Offset: rnd.Int64N(min(f.Geometry().Pages(), 8)) * page, Length: 2 * page}
	var err error
	switch rnd.IntN(12) {
	case 0:
		s.DropFile(f.ID)
	case 1:
		s.review(t.Context())
	case 2:
		err = s.MoveTo(t.Context(), f.ID, []Medium{Memory, SSD}[rnd.IntN(2)], nil)
	case 3, 4:
		c := s.Claim()
		defer c.Release()
		err = loadExtent(s, c, f, e)
	default:
		err = fillRange(s, f, e)
	}
	if _, ruled := errors.AsType[*RuleError](err); err != nil && !ruled && !errors.Is(err, errs.NoSpace) && !errors.Is(err, errs.Busy) {
		t.Error(err)
	}
	return f
}

// TestRulesModel holds a store to the promises of rules that change at random: what is
// pinned stays, no quota is passed, nothing is kept that is not admitted, and a restart
// finds the same files.
func TestRulesModel(t *testing.T) {
	t.Parallel()
	specs := []spec{{"mem", Memory, 4 * mib}, {"ssd", SSD, 6 * mib}}
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			root, rnd := t.TempDir(), newRand(seed)
			rules := randomRules(t, rnd)
			s := openTiers(t, root, specs, withRules(rules))
			for step := range 400 {
				switch rnd.IntN(50) {
				case 0, 1:
					rules = randomRules(t, rnd)
					s.SetRules(rules)
				case 2:
					if err := errors.Join(s.dirs[step%2].compact(true), s.Close()); err != nil {
						t.Fatal(err)
					}
					had := s.Stats().CachedBytes
					s = openTiers(t, root, specs, withRules(rules))
					if st := s.Stats(); st.CachedBytes+st.EvictedBytes != had {
						t.Fatalf("step %d: %d bytes before the restart, then %+v", step, had, st)
					}
				}
				pinned, before := map[string]int64{}, map[*quota]int64{}
				for p := range s.paths.from(nil) {
					pinned[p.path()] = s.Pinned(1, p.path())
				}
				b := s.rules.now()
				if b != nil {
					for _, q := range b.quotas {
						before[q] = q.cached.Load()
					}
				}
				delete(pinned, randomUse(t, s, rnd).Path)
				for path, n := range pinned {
					if now := s.Pinned(1, path); now < n {
						t.Fatalf("step %d: %s had %d pinned bytes, and has %d", step, path, n, now)
					}
				}
				for q, n := range before {
					if now := q.cached.Load(); now > max(n, q.limit) {
						t.Fatalf("step %d: %d bytes under a quota of %d", step, now, q.limit)
					}
				}
				for p := range s.paths.from(nil) {
					if err := s.Admits(p.asFile(), ""); err != nil {
						t.Fatalf("step %d: %s is cached: %v", step, p.path(), err)
					}
				}
				checkAccounts(t, s)
			}
			checkLedger(t, s)
		})
	}
}

func TestRulesChangeUnderUse(t *testing.T) {
	s := openTiers(t, t.TempDir(), []spec{{"mem", Memory, 4 * mib}, {"ssd", SSD, 6 * mib}})
	for round := range uint64(10) {
		var g sync.WaitGroup
		for user := range uint64(4) {
			g.Go(func() {
				rnd := newRand(4*round + user)
				for range 30 {
					if randomUse(t, s, rnd); rnd.IntN(10) == 0 {
						s.SetRules(randomRules(t, rnd))
					}
				}
			})
		}
		g.Wait()
		checkAccounts(t, s)
		checkLedger(t, s)
	}
}
