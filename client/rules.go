package client

import (
	"context"
	"crypto/rand"
	"maps"
	"path"
	"slices"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
)

// rulesTimeout is how long a call about rules may go without progress. The leader asks all workers and
// may look at an under-store.
const rulesTimeout = 90 * time.Second

// Rule says what stays in the cache, of a path and all below it.
type Rule struct {
	Path string `json:"path"`
	// Settings have the keys pin, expire, then, quota, admit and skip; docs/rules.md
	// has their values.
	Settings map[string]string `json:"settings"`
	// CachedBytes and PinnedBytes are of the files whose nearest rule this is.
	CachedBytes int64 `json:"cached_bytes"`
	PinnedBytes int64 `json:"pinned_bytes"`
}

// RuleChange is a rule after a change. It has no settings if it is gone.
type RuleChange struct {
	Rule

	// Behind are the IDs of workers that had not applied the change when the call
	// returned. They do as soon as they hear from a master.
	Behind []string `json:"behind"`
	// Missing says that nothing is at the path. The rule holds for what comes there.
	Missing bool `json:"missing"`
}

// RuleSetting is a value that holds at a path.
type RuleSetting struct {
	Key   string `json:"key"`
	Value string `json:"value"`
	From  string `json:"from"` // the path of the rule that has it
}

// RulesInForce is what holds at a path.
type RulesInForce struct {
	Rules       []RuleSetting `json:"rules,omitempty"`
	PinnedBytes int64         `json:"pinned_bytes,omitempty"` // at and below the path
	// RefusedBy is the key, admit or skip, that keeps a file out of the cache.
	RefusedBy string `json:"refused_by,omitempty"`
}

// Pinned reports whether a rule pins the path.
func (r RulesInForce) Pinned() bool {
	return slices.ContainsFunc(r.Rules, func(s RuleSetting) bool { return s.Key == "pin" && s.Value != "no" })
}

// SetRule changes settings of the rule of a path, and leaves its others. An empty value
// removes one. It returns when the live workers have applied the change, or after some
// seconds; see RuleChange.Behind.
//
// It is errs.Invalid for a wrong setting and for a quota below what is pinned,
// errs.NoSpace for a pin that exceeds pin_share, and errs.Unsupported while a master
// or a worker runs a version without rules.
func (c *Client) SetRule(ctx context.Context, p string, settings map[string]string) (RuleChange, error) {
	return c.changeRule(ctx, "change rule", p, &api.ChangeRuleRequest{Settings: settings})
}

// RemoveRule removes the rule of a path. It is errs.NotFound if there is none.
func (c *Client) RemoveRule(ctx context.Context, p string) (RuleChange, error) {
	return c.changeRule(ctx, "remove rule", p, &api.ChangeRuleRequest{Remove: true})
}

// Pin keeps what is or will be cached of a path from being evicted, on a medium
// ("memory", "ssd", "hdd"), or on any if that is empty. It loads nothing.
func (c *Client) Pin(ctx context.Context, p, medium string) (RuleChange, error) {
	if medium == "" {
		medium = "yes"
	}
	return c.SetRule(ctx, p, map[string]string{"pin": medium})
}

// Unpin ends the pin of a path. Below another pin, it sets pin=no. The pins of rules
// below the path stay.
func (c *Client) Unpin(ctx context.Context, p string) (RuleChange, error) {
	p, err := clean("unpin", p)
	if err != nil {
		return RuleChange{}, err
	}
	above, err := c.RulesAt(ctx, path.Dir(p))
	if err != nil {
		return RuleChange{}, err
	}
	value := ""
	if p != "/" && above.Pinned() {
		value = "no"
	}
	return c.SetRule(ctx, p, map[string]string{"pin": value})
}

func (c *Client) changeRule(ctx context.Context, op, p string, req *api.ChangeRuleRequest) (out RuleChange, err error) {
	if p, err = clean(op, p); err != nil {
		return out, err
	}
	req.Path, req.IdempotencyKey = []byte(p), rand.Text()
	err = c.callRules(ctx, op, p, func(ctx context.Context, rules api.RulesServiceClient) error {
		reply, err := rules.ChangeRule(ctx, req)
		out = RuleChange{Rule: ruleOf(reply.GetRule()), Behind: append([]string{}, reply.GetBehind()...), Missing: reply.GetMissing()}
		return err
	})
	return out, err
}

// Rules returns all rules, in byte order of their paths.
func (c *Client) Rules(ctx context.Context) (all []Rule, err error) {
	err = c.callRules(ctx, "list rules", "", func(ctx context.Context, rules api.RulesServiceClient) error {
		reply, err := rules.ListRules(ctx, &api.ListRulesRequest{})
		all = rulesOf(reply.GetRules())
		return err
	})
	return all, err
}

// RulesAt returns what holds at a path, which need not exist.
func (c *Client) RulesAt(ctx context.Context, p string) (out RulesInForce, err error) {
	const op = "look up rules"
	if p, err = clean(op, p); err != nil {
		return out, err
	}
	err = c.callRules(ctx, op, p, func(ctx context.Context, rules api.RulesServiceClient) error {
		reply, err := rules.RulesAt(ctx, &api.RulesAtRequest{Path: []byte(p)})
		out = RulesInForce{PinnedBytes: reply.GetPinnedBytes(), RefusedBy: reply.GetRefusedBy()}
		for _, s := range reply.GetSettings() {
			out.Rules = append(out.Rules, RuleSetting{Key: s.GetKey(), Value: s.GetValue(), From: string(s.GetFrom())})
		}
		return err
	})
	return out, err
}

// callRules calls the leader.
func (c *Client) callRules(ctx context.Context, op, p string, call func(context.Context, api.RulesServiceClient) error) error {
	return c.masters.CallLong(ctx, rulesTimeout, op, p, func(ctx context.Context, cc grpc.ClientConnInterface) error {
		return call(ctx, api.NewRulesServiceClient(cc))
	})
}

func ruleOf(r *api.RuleStatus) Rule {
	out := Rule{Path: string(r.GetRule().GetPath()), Settings: map[string]string{}, CachedBytes: r.GetCachedBytes(), PinnedBytes: r.GetPinnedBytes()}
	maps.Copy(out.Settings, r.GetRule().GetSettings())
	return out
}

func rulesOf(list []*api.RuleStatus) (all []Rule) {
	for _, r := range list {
		all = append(all, ruleOf(r))
	}
	return all
}
