package dirlease

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"millrace/cachemaster/internal/await"
	"millrace/internal/errs"
	"millrace/internal/must"
)

var inodes = map[string]uint64{"/": 1, "/a": 2, "/a/b": 3, "/a.b": 4, "/c": 5}

type rig struct {
	*Table

	t *testing.T
}

func run(t *testing.T, test func(rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(rig{New(await.SystemClock{}, slog.New(slog.DiscardHandler)), t}) })
}

// join returns a holder with the leases of some directories.
func (r rig) join(modes bool, dirs ...string) uint64 {
	r.t.Helper()
	id, err := r.Join("mount", modes)
	must.OK(r.t, err)
	r.grants(id, true, dirs...)
	return id
}

func (r rig) grants(id uint64, want bool, dirs ...string) {
	r.t.Helper()
	for _, dir := range dirs {
		if got := r.Grant(id, dir, inodes[dir], 0); got != want {
			r.t.Fatalf("%s is granted: %v", dir, got)
		}
	}
}

// recalled is a renewal that must bring these recalls.
func (r rig) recalled(id uint64, dirs ...string) {
	r.t.Helper()
	r.Confirm(id)
	got, lost := r.Renew(r.t.Context(), id)
	var want []uint64
	for _, dir := range dirs {
		want = append(want, inodes[dir])
	}
	if slices.Sort(got); lost || !slices.Equal(got, want) {
		r.t.Fatalf("recalled: %v (lost: %v), want %v", got, lost, want)
	}
}

func (r rig) takes(want time.Duration, wait func(context.Context) error) {
	r.t.Helper()
	began := time.Now()
	if err := wait(r.t.Context()); err != nil || time.Since(began) != want {
		r.t.Fatalf("waited %v (%v), want %v", time.Since(began), err, want)
	}
}

func (r rig) sleep(d time.Duration) { must.OK(r.t, await.Sleep(r.t.Context(), r.clock, d)) }

func TestWhatIsRecalled(t *testing.T) {
	for name, c := range map[string]struct {
		scope             Scope
		own, other, modes []string
	}{
		"name":  {Scope{Dirs: []string{"/a"}}, nil, []string{"/a"}, []string{"/a"}},
		"file":  {Scope{Files: []uint64{9}, Parents: []string{"/"}}, nil, []string{"/"}, []string{"/"}},
		"move":  {Scope{Trees: []string{"/a"}}, []string{"/a", "/a/b"}, []string{"/a", "/a/b"}, []string{"/a", "/a/b"}},
		"rmdir": {Scope{Removed: []string{"/a"}}, []string{"/a"}, []string{"/a"}, []string{"/a"}},
		"chmod": {Scope{Dirs: []string{"/a"}, Closed: []string{"/a"}}, nil, []string{"/a"}, []string{"/a", "/a/b"}},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r rig) {
				all := []string{"/", "/a", "/a/b", "/a.b"}
				own, other, modes := r.join(false, all...), r.join(false, all...), r.join(true, all...)
				change := r.Begin(own, c.scope)
				r.recalled(own, c.own...)
				r.recalled(other, c.other...)
				r.recalled(modes, c.modes...)
				for _, id := range []uint64{own, other, modes} {
					r.Confirm(id)
				}
				r.takes(0, change.Await)
				if got, want := r.Figures().Leases, 3*len(all)-len(c.own)-len(c.other)-len(c.modes); got != want {
					r.t.Errorf("%d leases are left, want %d", got, want)
				}
			})
		})
	}
}

func TestSilentHolderDelaysItsDirectoriesOnce(t *testing.T) {
	run(t, func(r rig) {
		id := r.join(false, "/a", "/a/b")
		first, second := r.Begin(0, Scope{Dirs: []string{"/a"}}), r.Begin(0, Scope{Dirs: []string{"/a"}})
		r.recalled(id, "/a") // which it never confirms
		r.takes(0, r.Begin(0, Scope{Dirs: []string{"/c"}}).Await)
		r.takes(Term, second.Await)
		r.takes(0, first.Await)
		r.takes(0, r.Begin(0, Scope{Dirs: []string{"/a/b"}}).Await)
		if _, lost := r.Renew(r.t.Context(), id); !lost || r.Figures() != (Figures{Recalls: 1, Expiries: 1}) {
			r.t.Errorf("lost: %v, %+v", lost, r.Figures())
		}
	})
}

func TestRefusedRenewalExtendsNothing(t *testing.T) {
	run(t, func(r rig) {
		id := r.join(false, "/a")
		change := r.Begin(0, Scope{Dirs: []string{"/a"}})
		r.sleep(Term / 2)
		r.Confirm(id)
		r.takes(Term/2, change.Await)
	})
}

func TestWaitEndsWithItsCaller(t *testing.T) {
	run(t, func(r rig) {
		r.join(false, "/a")
		ctx, cancel := context.WithTimeout(r.t.Context(), Term/2)
		defer cancel()
		if err := r.Begin(0, Scope{Dirs: []string{"/a"}}).Await(ctx); !errors.Is(err, errs.Timeout) {
			r.t.Error(err)
		}
	})
}

func TestNothingIsGrantedBehindAChange(t *testing.T) {
	run(t, func(r rig) {
		own, other := r.join(false), r.join(false)
		change := r.Begin(own, Scope{Dirs: []string{"/c"}, Files: []uint64{9}, Trees: []string{"/a"}})
		r.grants(other, false, "/c", "/a", "/a/b")
		r.grants(own, false, "/a/b")
		r.grants(own, true, "/c")
		if r.Grant(other, "/a.b", inodes["/a.b"], 9) || !r.Grant(other, "/a.b", inodes["/a.b"], 8) {
			r.t.Error("the file that changes is granted, or another one is not")
		}
		change.End(Applied)
		r.grants(other, true, "/c", "/a", "/a/b")
	})
}

func TestContendedDirectoryGetsNoLease(t *testing.T) {
	run(t, func(r rig) {
		id := r.join(false, "/a", "/c")
		foreign, own := r.Begin(0, Scope{Dirs: []string{"/a"}}), r.Begin(id, Scope{Trees: []string{"/c"}})
		foreign.End(NotProposed)
		own.End(NotProposed)
		r.recalled(id, "/a", "/c")
		r.grants(id, false, "/c") // until it has confirmed that
		r.Confirm(id)
		r.grants(id, true, "/c")
		r.grants(id, false, "/a")
		r.sleep(contendedFor)
		r.grants(r.join(false), true, "/a")
	})
}

func TestChangesWithOutdatedPathsBlockAllGrants(t *testing.T) {
	run(t, func(r rig) {
		id := r.join(false)
		inside := r.Begin(0, Scope{Dirs: []string{"/a"}})
		r.Begin(0, Scope{Trees: []string{"/a", "/c"}}).End(MovedDir)
		later := r.Begin(0, Scope{Dirs: []string{"/"}})
		r.grants(id, false, "/c")
		inside.End(Applied)
		r.grants(id, true, "/c")
		later.End(Applied)
	})
}

func TestUncertainChangeBlocksGrantsUntilALaterOneIsCommitted(t *testing.T) {
	run(t, func(r rig) {
		id := r.join(false)
		failed, beside := r.Begin(0, Scope{Dirs: []string{"/a"}}), r.Begin(0, Scope{})
		failed.End(Uncertain)
		beside.End(Applied)
		r.Begin(0, Scope{}).End(NotProposed)
		if r.grants(id, false, "/a"); !r.Stalled() {
			r.t.Error("it asks for no change")
		}
		placedBefore := r.Begin(0, Scope{Dirs: []string{"/c"}}) // the failed one has moved a directory, perhaps
		r.Begin(0, Scope{}).End(Applied)
		r.grants(id, false, "/a")
		placedBefore.End(Applied)
		r.grants(id, true, "/a")
	})
}

func TestNewLeaderWaitsForEarlierLeases(t *testing.T) {
	run(t, func(r rig) {
		id := r.join(false, "/a")
		r.Reset(7, 8)
		r.grants(id, false, "/a")
		r.takes(0, r.Begin(0, Scope{}).Await)
		earlier := r.CheckIn(7, 0)
		r.CheckIn(7, earlier) // and the other client is silent
		r.takes(Term, r.Begin(0, Scope{Files: []uint64{9}}).Await)

		r.Reset(7)
		token := r.CheckIn(7, earlier)
		if token == 0 || r.CheckIn(8, 0) != 0 {
			r.t.Error("the answer to an earlier leader counts, or a new client is asked")
		}
		time.AfterFunc(Term/4, func() { r.CheckIn(7, token) })
		r.takes(Term/4, r.Begin(0, Scope{Files: []uint64{9}}).Await)
	})
}

func TestRevokedHolderIsNotRenewed(t *testing.T) {
	run(t, func(r rig) {
		silent, leaving := r.join(false, "/a"), r.join(false, "/a")
		r.Revoke()
		r.grants(silent, false, "/c")
		r.sleep(Term / 2)
		r.Renew(r.t.Context(), silent)
		r.Leave(leaving)
		r.join(false, "/a")
		r.takes(Term/2, r.AwaitRevoked)
		if got := r.Figures(); got != (Figures{Leases: 1, Expiries: 1}) {
			r.t.Errorf("%+v", got)
		}
	})
}

func TestScanEndsItsHolder(t *testing.T) {
	run(t, func(r rig) {
		id := r.join(false)
		for i := range maxHeld + 1 {
			if got := r.Grant(id, fmt.Sprint("/", i), uint64(i+1), 0); got != (i < maxHeld) {
				r.t.Fatalf("lease %d: %v", i, got)
			}
		}
		if _, lost := r.Renew(r.t.Context(), id); !lost {
			r.t.Error("it keeps its leases")
		}
		r.sleep(Term + 1)
		if r.Sweep(); r.Figures().Leases+r.dirs.Len()+len(r.holders) > 0 {
			r.t.Errorf("%+v are left", r.Figures())
		}
	})
}
