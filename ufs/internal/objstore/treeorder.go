package objstore

import (
	"context"
	"slices"
	"strings"
	"unicode/utf8"
)

// A server with TreeOrder lists a directory by the names of its entries, so that "a/" comes before "a.txt"
// and not behind it, and may lose keys if a prefix ends within a name. So each directory is
// listed by itself, from just before the first name that is wanted, and put into byte order here.

// treeOrder puts the pages of one directory into byte order.
type treeOrder struct {
	prefix string   // of the keys that are wanted
	held   []string // common prefixes that belong behind names which are yet to come
}

// inTreeOrder changes a request with a delimiter, for the directory whose keys begin with
// begin, into one that the server answers rightly, with more keys. from is the first wanted one.
func (s *Store) inTreeOrder(ctx context.Context, in *Query, begin, from string) (*treeOrder, error) {
	o := &treeOrder{prefix: in.Prefix}
	in.Prefix, in.After = begin, ""
	rest, within := strings.CutPrefix(max(from, o.prefix), begin)
	name, _, _ := strings.Cut(rest, "/")
	_, last := utf8.DecodeLastRuneInString(name)
	start := name[:len(name)-last]
	if !within || start == "" {
		return o, nil
	}
	in.After, in.Most = begin+start, s.cfg.PageSize
	// The server skips the directory "a" if it starts behind "a.t", or behind "a".
	for i := 1; i <= len(start); i++ {
		if name[i] >= '/' || !strings.HasPrefix(begin+name[:i], o.prefix) {
			continue
		}
		found, err := HasKeys(ctx, s.bucket, begin+name[:i]+"/", true)
		if err != nil {
			return nil, err
		}
		if found {
			o.held = append(o.held, begin+name[:i]+"/")
		}
	}
	return o, nil
}

// sort changes the next page of the server into the next one in byte order.
func (o *treeOrder) sort(p *Page) {
	var last string // the name up to which the server has come
	for key := range p.Keys {
		last = max(last, *key)
	}
	for _, dir := range p.Prefixes {
		last = max(last, strings.TrimSuffix(dir, "/"))
	}
	p.More = p.More && (last < o.prefix || strings.HasPrefix(last, o.prefix))
	dirs := slices.Concat(o.held, p.Prefixes)
	slices.Sort(dirs)
	o.held, p.Prefixes = nil, nil
	for _, dir := range slices.Compact(dirs) {
		switch {
		case !strings.HasPrefix(dir, o.prefix):
		case p.More && dir > last:
			o.held = append(o.held, dir)
		default:
			p.Prefixes = append(p.Prefixes, dir)
		}
	}
	p.Objects = slices.DeleteFunc(p.Objects, func(x Object) bool { return !strings.HasPrefix(x.Key, o.prefix) })
}
