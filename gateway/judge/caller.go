package judge

import (
	"context"
	"path"
	"slices"

	"millrace/internal/access"
	"millrace/internal/audit"
	"millrace/internal/errs"
	"millrace/internal/security"
)

// Caller is the principal that makes one request. The zero value may do nothing.
type Caller struct {
	free            bool // security is off
	rights, gateway access.Rights

	through security.Transport
	from    string
}

// May reports whether both the caller and the gateway have a level of access at a path.
func (c *Caller) May(l access.Level, p string) bool {
	return c.free || c.rights.May(l, p) && c.gateway.May(l, p)
}

// ReadsAll reports whether the caller may read the whole namespace.
func (c *Caller) ReadsAll() bool { return c.May(access.Read, "/") }

// Unbounded reports whether only the gateway's own grants limit the caller at a level. Whatever
// the masters allow the gateway then needs no further check.
func (c *Caller) Unbounded(l access.Level) bool { return c.free || c.rights.May(l, "/") }

// Sees reports whether a name may be shown to the caller.
func (c *Caller) Sees(p string, isDir bool) bool {
	return c.free || c.rights.Sees(p, isDir) && c.gateway.Sees(p, isDir)
}

// Check is like May, but returns an errs.Permission that says whether the caller or the gateway
// lacks the grant.
func (c *Caller) Check(l access.Level, p string) error {
	if c.May(l, p) {
		return nil
	}
	if err := c.rights.Check(l, p); err != nil {
		return err
	}
	return errs.Wrap(c.gateway.Check(l, p), "the gateway itself lacks a grant", "")
}

// Authorize returns errs.Permission unless both the caller and the gateway may make a change.
func (c *Caller) Authorize(change access.Change) error {
	if c.free {
		return nil
	}
	if err := c.rights.Authorize(change); err != nil {
		return err
	}
	return errs.Wrap(c.gateway.Authorize(change), "the gateway itself lacks a grant", "")
}

// Context returns a context whose calls name the caller to the masters. An anonymous caller is
// named by alias.
func (c *Caller) Context(ctx context.Context, alias string) context.Context {
	if c.rights.Name == "" || c.rights.Name == access.Everyone {
		return security.ForUser(ctx, alias)
	}
	return security.ForUser(ctx, c.rights.Name)
}

// Account returns that of a local caller, which may be nil, as a writer's if a grant makes it one.
func (c *Caller) Account(a *access.Account) *access.Account {
	if a != nil && c.rights.Name != "" && c.rights.MaySomewhere(access.Write) {
		return a.AsWriter()
	}
	return a
}

// Roots returns the topmost paths at which the caller has a level of access, sorted.
func (c *Caller) Roots(l access.Level) (roots []string) {
	for _, g := range slices.Concat(c.rights.Grants, c.gateway.Grants) {
		if c.May(l, g.Path) && (g.Path == "/" || !c.May(l, path.Dir(g.Path))) {
			roots = append(roots, g.Path)
		}
	}
	slices.Sort(roots)
	return slices.Compact(roots)
}

// Refused records a refused call in the audit log.
func (c *Caller) Refused(call, target string, why error) {
	_ = c.through.Refuse(security.Caller{Identity: c.identity(), From: c.from}, call, target, why) // returns why
}

// Did records an authorized call in the audit log, with its error if it failed.
func (c *Caller) Did(call, target string, failure error) {
	e := audit.Event{Who: c.identity().String(), From: c.from, Call: call, Target: target}
	if failure != nil {
		e.Error = failure.Error()
	}
	c.through.Audit(e)
}

func (c *Caller) identity() security.Identity {
	if c.rights.Name == "" {
		return security.Identity{}
	}
	return security.Identity{Role: security.Client, Name: c.rights.Name}
}
