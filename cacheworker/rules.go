package cacheworker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"millrace/api"
	"millrace/cacheworker/internal/mounttable"
	"millrace/cacheworker/internal/placement"
	"millrace/cacheworker/internal/statefile"
	"millrace/internal/errs"
	"millrace/rule"
	"millrace/tier"
)

// rulesFile holds a savedRules in the worker's data directory, once there was a rule.
const rulesFile = "rules.json"

// savedRules is what a worker needs of the rules when it starts without a master.
type savedRules struct {
	Version uint64      `json:"version"`
	Share   float64     `json:"share"` // of each quota
	Rules   []savedRule `json:"rules"`

	set *rule.Set
}

type savedRule struct {
	Path     []byte            `json:"path"` // in base64: it need not be text
	Settings map[string]string `json:"settings"`
}

// parse makes k.set.
func (k *savedRules) parse() (err error) {
	rules := make([]rule.Rule, 0, len(k.Rules))
	for _, r := range k.Rules {
		rules = append(rules, rule.Rule{Path: string(r.Path), Settings: r.Settings})
	}
	k.set, err = rule.NewSet(rules)
	return err
}

func readRules(dataDir string) (*savedRules, error) {
	name, k := filepath.Join(dataDir, rulesFile), &savedRules{Share: 1}
	b, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return k, nil
	}
	if err != nil {
		return nil, errs.Wrap(err, "read rules", name)
	}
	if err := errors.Join(json.Unmarshal(b, k), k.parse()); err != nil {
		return nil, errs.E(errs.Corrupt, "read rules", name, err).WithHint("remove the file; the masters send the rules again")
	}
	return k, nil
}

// LoadRules returns the rules that the last run of a worker left in its data directory,
// for tier.Options. If they cannot be read there are none, and New says why.
func LoadRules(dataDir string) tier.Rules {
	k, rulesErr := readRules(dataDir)
	mounts, mountsErr := LoadMounts(dataDir)
	if rulesErr != nil || mountsErr != nil {
		return tier.Rules{}
	}
	return tier.Rules{Set: k.set, Mounts: mounttable.Paths(mounts), Share: k.Share}
}

// ruleTable is what the worker knows of the cluster's rules. To apply them takes a walk
// over all that is cached, so heartbeats only leave them here. It is safe for
// concurrent use.
type ruleTable struct {
	name   string // of the file
	store  *tier.Store
	mounts *mounttable.Table
	owners *placement.View
	news   chan struct{} // one element: something may have changed

	takeMu  sync.Mutex
	current atomic.Pointer[savedRules] // replaced under takeMu
	saved   *savedRules                // what the file has; guarded by takeMu

	applyMu       sync.Mutex
	appliedRules  *savedRules
	appliedMounts *api.Mounts
}

// openRuleTable applies the rules that the last run left in dataDir.
func openRuleTable(dataDir string, store *tier.Store, mounts *mounttable.Table, placed *placement.View) (*ruleTable, error) {
	k, err := readRules(dataDir)
	if err != nil {
		return nil, err
	}
	t := &ruleTable{name: filepath.Join(dataDir, rulesFile), store: store, mounts: mounts, owners: placed, news: make(chan struct{}, 1), saved: k}
	t.current.Store(k)
	t.apply()
	return t, nil
}

func (t *ruleTable) version() uint64 { return t.current.Load().Version }

// take notes rules, if they are newer, and the worker's share by the placement of now.
func (t *ruleTable) take(in *api.Rules) error {
	t.takeMu.Lock()
	defer t.takeMu.Unlock()
	k := *t.current.Load()
	// A worker that drains owns nothing, and keeps the share that it had.
	share, newer := cmp.Or(t.owners.Share(), k.Share), in.GetVersion() > k.Version
	if newer {
		k = savedRules{Version: in.GetVersion()}
		for _, r := range in.GetRules() {
			k.Rules = append(k.Rules, savedRule{r.GetPath(), r.GetSettings()})
		}
		if err := k.parse(); err != nil {
			return err
		}
	}
	if newer || share != k.Share {
		k.Share = share
		t.current.Store(&k)
	}
	select {
	case t.news <- struct{}{}:
	default:
	}
	return nil
}

// save puts the rules on the disk, unless they are there.
func (t *ruleTable) save() error {
	t.takeMu.Lock()
	defer t.takeMu.Unlock()
	k := t.current.Load()
	if k == t.saved || k.Version == 0 {
		return nil
	}
	err := statefile.WriteJSON(t.name, k)
	if err == nil {
		t.saved = k
	}
	return errs.Wrap(err, "write rules", t.name)
}

// apply returns when the tier follows the rules and the mount table of now.
func (t *ruleTable) apply() {
	t.applyMu.Lock()
	defer t.applyMu.Unlock()
	if k, mounts := t.current.Load(), t.mounts.Current(); k != t.appliedRules || mounts != t.appliedMounts {
		t.store.SetRules(tier.Rules{Set: k.set, Mounts: mounttable.Paths(mounts), Share: k.Share})
		t.appliedRules, t.appliedMounts = k, mounts
	}
}

// run saves and applies what heartbeats bring, until ctx ends.
func (t *ruleTable) run(ctx context.Context, log *slog.Logger) {
	for well := true; ; {
		select {
		case <-ctx.Done():
			return
		case <-t.news:
		}
		err := t.save()
		if err != nil && well {
			log.Warn("the rules hold, but a start without a master would not have them", "err", err)
		}
		well = err == nil
		t.apply()
	}
}

// catchUpWithRules returns when the tier follows a version of the rules, or a later one.
func (w *Worker) catchUpWithRules(ctx context.Context, version uint64) error {
	has := func() bool { return w.rules.version() >= version }
	if !has() && (w.refresh(ctx, has) != nil || !has()) {
		return errs.Errorf(errs.Unavailable, "this worker lacks the latest rules, so it cannot tell what is pinned").WithHint("try again")
	}
	defer w.tier.FollowRules(ctx)()
	w.rules.apply()
	return nil
}

// ApplyRules implements api.WorkerServiceServer.
func (s rpc) ApplyRules(ctx context.Context, in *api.ApplyRulesRequest) (*api.ApplyRulesReply, error) {
	if ours := s.w.identity.current().ClusterID; in.GetClusterId() != ours {
		return nil, errs.E(errs.Invalid, "apply rules", "", fmt.Errorf("they are of cluster %s, and this worker is of %q", in.GetClusterId(), ours))
	}
	defer s.w.tier.FollowRules(ctx)()
	err := errors.Join(s.w.rules.take(in.GetRules()), s.w.rules.save())
	s.w.rules.apply()
	return &api.ApplyRulesReply{}, err
}

// RuleUsage implements api.WorkerServiceServer.
func (s rpc) RuleUsage(context.Context, *api.RuleUsageRequest) (*api.RuleUsageReply, error) {
	out := &api.RuleUsageReply{}
	for _, u := range s.w.tier.RuleUsage() {
		out.Rules = append(out.Rules, &api.RuleStatus{Rule: &api.Rule{Path: []byte(u.Path)}, CachedBytes: u.Cached, PinnedBytes: u.Pinned})
	}
	return out, nil
}

// PinnedUsage implements api.WorkerServiceServer.
func (s rpc) PinnedUsage(ctx context.Context, in *api.PinnedUsageRequest) (*api.PinnedUsageReply, error) {
	return &api.PinnedUsageReply{Bytes: s.w.tier.PinnedContext(ctx, in.GetMountId(), string(in.GetPath()))}, nil
}
