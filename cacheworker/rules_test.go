package cacheworker

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/tier"
	"millrace/ufs"
)

// rule gives the worker a version of the rules that has one, for /d.
func (r *rig) rule(version uint64, settings map[string]string) {
	r.t.Helper()
	rules := &api.Rules{Version: version, Rules: []*api.Rule{{Path: []byte("/d"), Settings: settings}}}
	if _, err := r.client().ApplyRules(r.t.Context(), &api.ApplyRulesRequest{ClusterId: r.w.identity.current().ClusterID, Rules: rules}); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) holds(tk *block.Ticket) bool {
	_, n := r.tier.Cached(tk.FileID)
	return n == tk.Length
}

func TestRulesRefuseLoadsAndServeReads(t *testing.T) {
	r := newRig(t, rigOptions{})
	r.rule(5, map[string]string{"skip": "*.tmp", "quota": "1MiB"})
	r.rule(4, nil) // of a master that is behind
	r.stop()
	r = newRig(t, rigOptions{old: r})
	skipped, large := r.store.put("d/a.tmp", "v1", mib), r.store.put("d/large", "v1", 3*mib)
	results := runTask(t, r.client(), wholeTask(t, "J", []string{"J"}, skipped, large))
	wantResult(t, results[1], errs.Invalid, "the rule skip=*.tmp of /d")
	wantResult(t, results[2], errs.NoSpace, "the rule quota=1MiB of /d")
	if !results[2].GetByRule() {
		t.Error("a quota passes for a full cache")
	}
	r.fetched(0, 0)
	r.mustRead(skipped, skipped.Geometry().Whole())
	r.fetched(-1, skipped.Length)
	r.mustRead(large, large.Geometry().Whole())
	if _, n := r.tier.Usage(testMount, ""); n > mib || r.holds(skipped) {
		t.Errorf("%d bytes are cached", n)
	}
	if _, err := r.client().ApplyRules(t.Context(), &api.ApplyRulesRequest{ClusterId: "other"}); !errors.Is(err, errs.Invalid) {
		t.Errorf("the rules of another cluster: %v", err)
	}
}

func TestShareOfQuotasIsKept(t *testing.T) {
	r := newRig(t, rigOptions{})
	other := &api.PlacedWorker{Id: "other", Weight: 3}
	r.w.owners.Set(&api.Placement{Workers: []*api.PlacedWorker{other, {Id: string(r.w.ID()), Weight: 1}}})
	r.rule(1, map[string]string{"quota": "1MiB"})
	r.w.owners.Set(&api.Placement{Workers: []*api.PlacedWorker{other}}) // it drains
	r.rule(2, map[string]string{"quota": "2MiB"})
	if got := LoadRules(r.data); got.Share != 0.25 || got.Set.At("/d/f").Quota != 2*mib || got.Mounts[testMount] != "/" {
		t.Errorf("the next start has %+v", got)
	}
	if err := os.WriteFile(filepath.Join(r.data, rulesFile), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := readRules(r.data); !errors.Is(err, errs.Corrupt) || !strings.Contains(err.Error(), rulesFile) {
		t.Errorf("a damaged file: %v", err)
	}
}

func TestRefresh(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	must.Eventually(t, "ready", func() bool { return p.w.Ready() == nil })
	same, changed, gone, denied := p.put("d/same", 10), p.put("d/changed", 10), p.put("d/gone", 10), p.put("d/denied", 10)
	for _, tk := range []*block.Ticket{same, changed, gone, denied} {
		p.mustRead(tk, tk.Geometry().Whole())
		p.tier.Renew(tk.FileID, time.Now().Add(-48*time.Hour))
	}
	p.store.fetched()
	p.place(p.other)
	changedTo := p.put("d/changed", 2*mib)
	delete(p.store.files, gone.Path)
	p.store.setBefore(func(_ context.Context, obj ufs.Object, _ block.Extent) error {
		if obj.Path == denied.Path {
			return errs.Permission
		}
		return nil
	})
	p.rule(1, map[string]string{"expire": "1d", "then": "refresh"})
	c := p.w.counters
	must.Eventually(t, "one file of each kind", func() bool {
		return c.expiredRenewed.Load()*c.expiredReplaced.Load()*c.expiredFreed.Load()*c.expiredFailed.Load() == 1
	})
	p.fetched(0, 0)
	if got := []bool{p.holds(same), p.holds(denied), p.other.holds(changedTo), !p.holds(changed), !p.holds(gone)}; slices.Contains(got, false) {
		t.Errorf("not all is where it belongs: %v", got)
	}
	p.rule(2, map[string]string{"expire": "1d"})
	must.Eventually(t, "what was not renewed is freed", func() bool { return !p.holds(denied) })
	if !p.holds(same) {
		t.Error("a file that was renewed is freed")
	}
}

func TestSuccessors(t *testing.T) {
	had := []tier.BlockState{{Index: 0}, {Index: 2}}
	for blocks, want := range map[[2]int64][]int64{{3, 5}: {0, 2, 3, 4}, {4, 5}: {0, 2}, {3, 1}: {0}, {3, 0}: {}} {
		if got := successors(had, blocks[0], blocks[1]); !slices.Equal(got, want) {
			t.Errorf("from %d blocks to %d: %v, want %v", blocks[0], blocks[1], got, want)
		}
	}
}

func TestDropThatKeepsPinsNeedsTheRules(t *testing.T) {
	r := newRig(t, rigOptions{})
	tk := r.store.put("d/f", "v1", mib)
	r.mustRead(tk, tk.Geometry().Whole())
	in := &api.DropRequest{MountId: testMount, KeepPinned: true, RulesVersion: 1}
	if _, err := r.client().Drop(t.Context(), in); !errors.Is(err, errs.Unavailable) || !r.holds(tk) {
		t.Fatalf("without the rules: %v", err)
	}
	r.rule(1, map[string]string{"pin": "yes"})
	if d, err := r.client().Drop(t.Context(), in); err != nil || d.GetKeptBytes() != mib || !r.holds(tk) {
		t.Errorf("with them: %v, %v", d, err)
	}
}
