package namespace

import (
	"errors"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Cached returns what is at p, or the zero value for nothing, if the cache has a fresh answer.
// It never asks the under-store.
func (n *Namespace) Cached(p string) (_ ufs.Info, known bool) {
	st := n.state()
	m, rel, ok := resolve(st, p)
	if !ok || holdsMounts(st, p) || m.Freshness == fsm.FreshAlways {
		return ufs.Info{}, false
	}
	answer, ok := n.known(m, rel)
	if !ok || answer.err != nil {
		return ufs.Info{}, ok && errors.Is(answer.err, errs.NotFound)
	}
	return answer.info, true
}
