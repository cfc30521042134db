package judge

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"

	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/errs"
)

// Names is the part of the SDK that looks up and lists paths.
type Names interface {
	Stat(ctx context.Context, path string, o client.StatOptions) (*client.Entry, error)
	List(ctx context.Context, path string, o client.ListOptions) iter.Seq2[*client.Entry, error]
}

// Stat describes a clean path that the caller may read, or a directory above the caller's grants.
// Any other path is refused, whether or not it exists.
func (c *Caller) Stat(ctx context.Context, n Names, p string) (*client.Entry, error) {
	if c.May(access.Read, p) {
		return n.Stat(ctx, p, client.StatOptions{})
	}
	if c.Sees(p, true) {
		e, err := n.Stat(ctx, p, client.StatOptions{})
		if err == nil && e.Dir || err != nil && !isMissing(err) && !errors.Is(err, errs.Permission) {
			return e, err
		}
	}
	return nil, c.Check(access.Read, p)
}

// List lists a clean path, and yields only what the caller may see.
//
// The listing of a directory above the caller's grants is built from the grants, not filtered.
// Hidden entries thus cost nothing, count toward no limit, and appear in no error.
func (c *Caller) List(ctx context.Context, n Names, dir string, o client.ListOptions) iter.Seq2[*client.Entry, error] {
	if c.May(access.Read, dir) {
		return n.List(ctx, dir, o)
	}
	return func(yield func(*client.Entry, error) bool) {
		tops, err := c.tops(ctx, n, dir, o)
		if err != nil {
			yield(nil, err)
			return
		}
		given := 0
		for _, top := range tops {
			rest := o
			rest.Limit = max(o.Limit-given, 0)
			for e, err := range expand(ctx, n, top, rest) {
				if given++; !yield(e, err) || err != nil || given == o.Limit {
					return
				}
			}
		}
	}
}

// ways returns the paths below dir from which a listing is built: the granted paths if it is
// recursive, and otherwise the children of dir that lead to them.
func (c *Caller) ways(dir string, o client.ListOptions) (paths []string) {
	dir = strings.TrimSuffix(dir, "/") + "/"
	for _, p := range c.Roots(access.Read) {
		rest, below := strings.CutPrefix(p, dir)
		child, _, _ := strings.Cut(rest, "/")
		if !o.Recursive {
			p = dir + child
		}
		if below && strings.HasPrefix(child, o.Prefix) && (p+"/" > o.After || strings.HasPrefix(o.After, p+"/")) {
			paths = append(paths, p)
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// tops returns the entries that exist at the paths of ways, in listing order.
func (c *Caller) tops(ctx context.Context, n Names, dir string, o client.ListOptions) (tops []*client.Entry, err error) {
	if !c.Sees(dir, true) {
		return nil, c.Check(access.Read, dir)
	}
	for _, p := range c.ways(dir, o) {
		switch e, err := n.Stat(ctx, p, client.StatOptions{WithTicket: o.WithTickets, WithCached: o.WithCached}); {
		case isMissing(err):
		case errors.Is(err, errs.Permission) && !c.gateway.May(access.Read, p): // a file is in the way
		case err != nil:
			return nil, err
		case c.Sees(p, e.Dir):
			tops = append(tops, e)
		}
	}
	slices.SortFunc(tops, func(a, b *client.Entry) int { return strings.Compare(sortKey(a), sortKey(b)) })
	return tops, nil
}

// expand yields the part of a listing that comes from one entry of tops.
func expand(ctx context.Context, n Names, top *client.Entry, o client.ListOptions) iter.Seq2[*client.Entry, error] {
	return func(yield func(*client.Entry, error) bool) {
		at := sortKey(top)
		inside := top.Dir && o.After != at && strings.HasPrefix(o.After, at)
		if !top.Dir || !o.Recursive {
			if at > o.After || inside {
				yield(top, nil)
			}
			return
		}
		if o.Prefix = ""; !inside {
			o.After = ""
		}
		first := true
		for e, err := range n.List(ctx, top.Path, o) {
			if first && isMissing(err) || !yield(e, err) {
				return
			}
			first = false
		}
	}
}

// sortKey returns what a listing orders an entry by.
func sortKey(e *client.Entry) string {
	if e.Dir {
		return e.Path + "/"
	}
	return e.Path
}

func isMissing(err error) bool { return errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir) }
