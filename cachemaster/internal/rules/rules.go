package rules

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/progress"
	"millrace/rule"
	"millrace/ufs"
)

const (
	opChangeRule = "change rule"
	// stepTimeout bounds each step of a change that waits for workers or an under-store, unless it
	// makes progress. Rules can be changed while these are down.
	stepTimeout = 10 * time.Second
)

// Raft is what the service needs of the replicated state; see replica.Replica.
type Raft interface {
	State() *fsm.State
	Apply(context.Context, fsm.Command) (fsm.Result, error)
	Confirm(context.Context) error
}

// Service implements api.RulesServiceServer. It is safe for concurrent use.
type Service struct {
	api.UnimplementedRulesServiceServer

	Raft Raft
	// Answered is fsm.Store.Answered.
	Answered  func(fsm.Command) (fsm.Result, bool, error)
	Namespace *namespace.Namespace
	Members   *members.Table
	Workers   *members.Pool
	// Posted is notified when the log of invalidations grows.
	Posted *await.Broadcast
	Log    *slog.Logger
}

// ChangeRule implements api.RulesServiceServer.
func (s *Service) ChangeRule(ctx context.Context, r *api.ChangeRuleRequest) (*api.ChangeRuleReply, error) {
	p := string(r.GetPath())
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	if err := namespace.CheckPath(p); err != nil {
		return nil, err
	}
	err := s.changeRule(ctx, r)
	for errors.Is(err, errs.Stale) && ctx.Err() == nil {
		err = s.changeRule(ctx, r)
	}
	if err != nil {
		return nil, err
	}
	st := s.Raft.State()
	reply := &api.ChangeRuleReply{Rule: &api.RuleStatus{Rule: &api.Rule{Path: r.GetPath()}}, Behind: s.pushRules(ctx, st)}
	for _, status := range s.Statuses(ctx, st, stepTimeout) {
		if string(status.GetRule().GetPath()) == p {
			_, err := s.statForRule(ctx, p)
			reply.Rule, reply.Missing = status, errors.Is(err, errs.NotFound)
		}
	}
	return reply, nil
}

// changeRule checks a change against the rules of now and commits it. It is errs.Stale
// if they have changed meanwhile.
func (s *Service) changeRule(ctx context.Context, r *api.ChangeRuleRequest) error {
	rules, p := s.Raft.State().Rules, string(r.GetPath())
	c := fsm.Command{Key: r.GetIdempotencyKey(), ChangeRule: &fsm.ChangeRule{Rule: fsm.Rule{Path: fsm.Path(p)}, Was: rules.Version}}
	if _, answered, err := s.Answered(c); answered || err != nil {
		return err
	}
	old := rule.Rule{Path: p, Settings: rules.At(fsm.Path(p)).Settings}
	next, err := old.With(r.GetSettings())
	switch {
	case err != nil:
		return errs.E(errs.Invalid, opChangeRule, p, err)
	case r.GetRemove() && len(old.Settings) == 0:
		return errs.E(errs.NotFound, "remove rule", p, errors.New("no rule is set for this very path")).WithHint("millrace rules ls lists those that are")
	case r.GetRemove():
		next.Settings = nil
	case maps.Equal(old.Settings, next.Settings):
		return nil
	}
	c.ChangeRule.Rule.Settings = next.Settings
	list := rules.With(c.ChangeRule.Rule)
	if len(list) > rule.MaxRules {
		return errs.E(errs.NoSpace, opChangeRule, p, fmt.Errorf("there are %d rules, which is the bound", rule.MaxRules)).
			WithHint("one rule for a directory holds for all below it")
	}
	set, err := convert.RuleSet(list)
	if err != nil {
		return err
	}
	if err := s.checkCapacity(ctx, set, old, next); err != nil {
		return err
	}
	_, err = s.Raft.Apply(ctx, c)
	return err
}

// pushRules has the live workers apply the rules now, and returns all workers that have
// not. Those get them with the answer to their next heartbeat.
func (s *Service) pushRules(ctx context.Context, st *fsm.State) (behind []string) {
	if st.Rules.Version == 0 {
		return nil
	}
	withTimeout := progress.WithTimeout
	if _, fixed := ctx.Deadline(); fixed { // the rule is committed, and its caller must learn that in time
		withTimeout = context.WithTimeout
	}
	ctx, cancel := withTimeout(ctx, stepTimeout)
	defer cancel()
	var mu sync.Mutex
	left, in := maps.Clone(st.Workers), &api.ApplyRulesRequest{ClusterId: st.ClusterID, Rules: convert.Rules(st)}
	err := s.Workers.Each(ctx, s.Members.Reachable(), func(ctx context.Context, w members.Worker, c api.WorkerServiceClient) error {
		_, err := members.RetryOnce(ctx, func() (*api.ApplyRulesReply, error) { return c.ApplyRules(ctx, in) })
		if err == nil {
			mu.Lock()
			defer mu.Unlock()
			delete(left, w.ID)
		}
		return err
	})
	if err != nil {
		s.Log.Info("a worker has not applied the rules yet", "error", err)
	}
	return slices.Sorted(maps.Keys(left))
}

// ListRules implements api.RulesServiceServer.
func (s *Service) ListRules(ctx context.Context, _ *api.ListRulesRequest) (*api.ListRulesReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	return &api.ListRulesReply{Rules: s.Statuses(ctx, s.Raft.State(), stepTimeout)}, nil
}

// Statuses returns the rules, with what the workers that answer in time cache under
// each.
func (s *Service) Statuses(ctx context.Context, st *fsm.State, timeout time.Duration) (all []*api.RuleStatus) {
	if len(st.Rules.List) == 0 {
		return nil
	}
	byPath := map[string]*api.RuleStatus{}
	for _, r := range convert.Rules(st).GetRules() {
		status := &api.RuleStatus{Rule: r}
		all, byPath[string(r.GetPath())] = append(all, status), status
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var mu sync.Mutex
	err := s.Workers.EachWithin(ctx, s.Members.Live(), timeout, func(ctx context.Context, _ members.Worker, c api.WorkerServiceClient) error {
		reply, err := members.RetryOnce(ctx, func() (*api.RuleUsageReply, error) { return c.RuleUsage(ctx, &api.RuleUsageRequest{}) })
		mu.Lock()
		defer mu.Unlock()
		for _, u := range reply.GetRules() {
			if status := byPath[string(u.GetRule().GetPath())]; status != nil {
				status.CachedBytes += u.GetCachedBytes()
				status.PinnedBytes += u.GetPinnedBytes()
			}
		}
		return err
	})
	if err != nil {
		s.Log.Debug("a worker did not say what it has under the rules", "error", err)
	}
	return all
}

// RulesAt implements api.RulesServiceServer.
func (s *Service) RulesAt(ctx context.Context, r *api.RulesAtRequest) (*api.RulesAtReply, error) {
	p := string(r.GetPath())
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	if err := namespace.CheckPath(p); err != nil {
		return nil, err
	}
	set, err := convert.RuleSet(s.Raft.State().Rules.List)
	if err != nil {
		return nil, err
	}
	reply := &api.RulesAtReply{}
	if pinsWithin(set, p) {
		reply.PinnedBytes = s.pinnedAt(ctx, p)
	}
	t := set.At(p)
	if t == nil {
		return reply, nil
	}
	for _, key := range rule.Keys() {
		if held, ok := t.Settings[key]; ok {
			reply.Settings = append(reply.Settings, &api.RuleSetting{Key: key, Value: held.Value, From: []byte(held.From)})
		}
	}
	if t.Settings[rule.Admit].Value != "" || t.Settings[rule.Skip].Value != "" {
		if f, err := s.statForRule(ctx, p); err == nil && f.Info.Type == ufs.File {
			reply.RefusedBy = t.Refuses(p, f.Info.Size)
		}
	}
	return reply, nil
}

func (s *Service) statForRule(ctx context.Context, p string) (namespace.File, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return s.Namespace.Stat(ctx, p, false)
}

// pinnedAt sums what the workers that answer have pinned at and below a path.
func (s *Service) pinnedAt(ctx context.Context, p string) int64 {
	var sum atomic.Int64
	err := s.Workers.EachPlace(ctx, s.Raft.State(), p, s.Members.Live(), func(ctx context.Context, c api.WorkerServiceClient, at namespace.Place) error {
		u, err := members.RetryOnce(ctx, func() (*api.PinnedUsageReply, error) {
			return c.PinnedUsage(ctx, &api.PinnedUsageRequest{MountId: at.Mount.ID, Path: []byte(at.Path)})
		})
		sum.Add(u.GetBytes())
		return err
	})
	if err != nil {
		s.Log.Debug("a worker did not say what it has pinned", "error", err)
	}
	return sum.Load()
}

// pinsWithin reports whether something at or below a path may be pinned.
func pinsWithin(set *rule.Set, p string) bool {
	at := set.At(p)
	return slices.ContainsFunc(set.All(), func(t *rule.Terms) bool { return t.Pinned && (t == at || nspath.Within(t.Path, p)) })
}
