package treetest

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/ufs"
)

// A check walks the volume twice. So it is made up to maxChecked inodes, and for one of sample operations.
const maxChecked, sample = 60, 29

// cacheable is an answer, and the directory under whose lease a mount may keep it.
type cacheable struct{ dir, answer string }

// CheckEffects comes before an operation. Its result comes after it, and names an answer that has changed though
// tree.Tx.Effects would not have had its lease recalled.
func CheckEffects(t *tree.Tx, volume uint64, op *api.TreeOp) func(*tree.Tx) error {
	if v := t.Volume(volume); v == nil || v.GetInodes() > maxChecked || op.GetTimeNs()%sample != 0 {
		return func(*tree.Tx) error { return nil }
	}
	e, before := t.Effects(op), cacheables(t, volume)
	maps.DeleteFunc(before, func(_ string, c cacheable) bool {
		within := func(top string) bool { return strings.HasPrefix(ufs.Join(c.dir, ""), ufs.Join(top, "")) }
		return slices.Contains(slices.Concat(e.Dirs, e.Parents, e.Removed), c.dir) || slices.ContainsFunc(e.Trees, within)
	})
	return func(t *tree.Tx) error {
		after := cacheables(t, volume)
		for p, was := range before {
			if after[p] != was {
				return fmt.Errorf("%.300v has the effects %+v, and has changed %q from %s to %s", op, e, p, was.answer, after[p].answer)
			}
		}
		return nil
	}
}

func cacheables(t *tree.Tx, volume uint64) map[string]cacheable {
	all := make(map[string]cacheable)
	var visit func(dir, p string, n tree.Inode)
	visit = func(dir, p string, n tree.Inode) {
		a := n.Attr()
		inode := *a.Inode
		a.Inode = nil
		answer := []any{*a, inode, n.GetSize(), n.GetMtimeNs()}
		for key, child := range t.Children(n.ID, "") {
			answer = append(answer, key, child.ID)
			visit(p, ufs.Join(p, strings.TrimSuffix(key, "/")), child)
		}
		if n.IsDir() {
			dir = p
		}
		if t.Leasable(n, p) {
			all[p] = cacheable{dir, fmt.Sprint(answer)}
		}
	}
	visit("", "", t.At(volume, ""))
	return all
}
