package modes

import (
	"cmp"
	"context"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// rootTimeout bounds the wait for attributes that the guard can do without.
const rootTimeout = time.Second

type knownRoot struct {
	attr  *attr.Attr
	asked time.Time
}

// ShownRoot returns the attributes that mounts get for the root of a file system, given those that the namespace
// shows. Without any a mount would open it to all, so the last ones hold, and before those it is closed.
func (g *Guard) ShownRoot(m fsm.Mount, shown *attr.Attr) *attr.Attr {
	if shown != nil {
		g.roots.Add(m.ID, knownRoot{shown, time.Now()})
		return shown
	}
	last, _ := g.roots.Get(m.ID)
	return cmp.Or(last.attr, &attr.Attr{Mode: 0o700, Unset: attr.UnsetUID | attr.UnsetGID})
}

// rootAttr returns the attributes of a file system's root, given those that the namespace shows. It shows
// none under write-back, or when the under-store is slow. During an outage the last ones hold;
// if there are none, callers to whom modes apply are refused.
func (g *Guard) rootAttr(ctx context.Context, m fsm.Mount, shown *attr.Attr) (*attr.Attr, error) {
	if access.HasMode(shown) {
		g.roots.Add(m.ID, knownRoot{shown, time.Now()})
		return shown, nil
	}
	last, known := g.roots.Get(m.ID)
	if known && time.Since(last.asked) < access.Fresh {
		return last.attr, nil
	}
	if known {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), rootTimeout)
		defer cancel()
	}
	info, err := g.Namespace.Below(ctx, namespace.Place{Mount: m})
	if err == nil && info.Type != ufs.Dir {
		err = errs.Errorf(errs.Unavailable, "the mode of %s cannot be checked, since its under-store's directory is missing", m.Path)
	}
	if err == nil {
		last.attr = info.Attr
	} else if !known {
		return nil, err
	}
	g.roots.Add(m.ID, knownRoot{last.attr, time.Now()})
	return last.attr, nil
}
