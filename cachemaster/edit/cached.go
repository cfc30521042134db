package edit

import (
	"context"

	"millrace/ufs"
)

// Lookups in an object store take as long as the changes themselves. So a caller may ask that the
// removal or rename of a file is first planned from the leader's cache. If an entry is outdated,
// the conditions of the change say so, and the next plan asks the under-store.

// reliesOnCache reports whether this is the first attempt of such a change.
func (c *change) reliesOnCache() bool { return c.Cached && c.unlinker != nil && c.Found == nil }

// takesAnyVersion reports whether this is such a removal, and no version is named.
func (c *change) takesAnyVersion() bool {
	return c.Op == Remove && c.reliesOnCache() && !c.Dir && c.IfVersion == ""
}

// planFromCache reports false unless the cache allows the change: only a lookup may refuse it.
func (c *change) planFromCache(ctx context.Context) (p plan, ok bool) {
	if !c.reliesOnCache() || c.acted {
		return plan{}, false
	}
	what, known := c.e.ns.Cached(c.Path)
	var err error
	switch {
	case c.takesAnyVersion():
		c.e.ns.Removing(ctx, c.Path)
		p, err = c.remove(ctx, what)
	case c.Op == Rename:
		to, ok := c.e.ns.Cached(c.To)
		if !ok {
			return plan{}, false
		}
		if !known { // as after a write
			f, _ := c.e.stat(ctx, c.Path, true) // the next lookup reports an error
			what = f.Info
		}
		p, err = c.rename(ctx, what, func() (ufs.Info, error) { return to, nil })
	}
	p.cached = true
	return p, err == nil && p.act != nil && what.Type == ufs.File
}
