package namespace

import (
	"millrace/cachemaster/fsm"
	"millrace/ufs"
)

// CachedFile returns the file at p if the cache has a fresh answer that there is one. It
// never asks the under-store.
func (n *Namespace) CachedFile(p string) (ufs.Info, bool) {
	st := n.state()
	m, rel, ok := resolve(st, p)
	if !ok || holdsMounts(st, p) || m.Freshness == fsm.FreshAlways {
		return ufs.Info{}, false
	}
	answer, ok := n.known(m, rel)
	return answer.info, ok && answer.err == nil && answer.info.Type == ufs.File
}
