package objstore

import (
	"context"
	"errors"
	"slices"
	"strings"

	"millrace/internal/errs"
)

// Order is how a server lists.
type Order int32

// The orders.
const (
	ByteOrder Order = iota
	// LossyOrder is ByteOrder, except that some resumed lists lose keys; see resumesFlat.
	LossyOrder
	// TreeOrder is that of a walk over directories; see treeorder.go.
	TreeOrder
	// FolderOrder is ByteOrder, except that only lists with a delimiter have empty directories.
	FolderOrder
)

// orderSample is how many keys CheckOrder looks at.
const orderSample = 100

// Unordered is the error for a server that lists in another order than that of bytes.
func Unordered() *errs.Error {
	return errs.E(errs.Unsupported, "", "", errors.New("the server does not list keys in byte order")).
		WithHint(`a directory bucket (S3 Express One Zone) lists in no order: use a general purpose bucket. ` +
			`A proxy in front of SeaweedFS must pass the header Server on`)
}

// CheckOrder looks at the first keys; see ufs.CheckOrder. TreeOrder passes.
func (s *Store) CheckOrder(ctx context.Context) error {
	p, err := s.bucket.List(ctx, Query{Prefix: s.cfg.Prefix, Most: orderSample})
	if err != nil { // there are credentials that may list only with a delimiter
		p, err = s.bucket.List(ctx, Query{Prefix: s.cfg.Prefix, Delimited: true, Most: orderSample})
	}
	if err == nil && !p.sorted(strings.Compare) && !p.sorted(compareAsTree) {
		return Unordered()
	}
	return nil
}

// compareAsTree compares keys component by component.
func compareAsTree(a, b string) int {
	return slices.Compare(strings.Split(a, "/"), strings.Split(b, "/"))
}

// sorted reports whether the keys, and the common prefixes, are in an order.
func (p *Page) sorted(compare func(a, b string) int) bool {
	return slices.IsSortedFunc(p.Prefixes, compare) && slices.IsSortedFunc(p.Objects, func(a, b Object) int { return compare(a.Key, b.Key) })
}

// resumesFlat reports whether a listing of dir without a delimiter may start behind After. If a
// directory on the way there has a neighbor that sorts just before it, as "a.b/" does before
// "a/", MinIO counts the neighbor's keys against the page, and leaves out as many silently.
func (l *listing) resumesFlat(ctx context.Context, dir string) bool {
	s := l.store
	above := s.cfg.DirKey(dir)
	rest, within := strings.CutPrefix(s.cfg.Key(l.opts.After), above)
	for l.order == LossyOrder && within {
		var name string
		if name, rest, within = strings.Cut(rest, "/"); !within {
			break
		}
		p, err := s.bucket.List(ctx, Query{Prefix: above + name, Delimited: true, Most: s.cfg.PageSize})
		if above += name + "/"; err != nil {
			return false // the next request tells what is wrong
		}
		if _, known := p.Holds(above); !known || slices.ContainsFunc(p.Prefixes, func(other string) bool { return other < above }) {
			return false
		}
	}
	return true
}

// learnOrder reports whether a page shows that the listing has to begin again.
func (l *listing) learnOrder(p *Page) bool {
	if l.order != ByteOrder || p.Order == ByteOrder {
		return false
	}
	l.order = p.Order
	l.store.order.Store(int32(p.Order))
	return p.Order == TreeOrder || l.opts.Recursive && (l.opts.After != "" || l.byDirectory())
}
