package s3fs

import (
	"context"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// SeaweedFS lists a directory by the names of its entries, so that "a/" comes before "a.txt"
// and not behind it, and it loses keys if a prefix ends within a name. So each directory is
// listed by itself, from just before the first name that is wanted, and put into byte order here.

// treeOrder puts the pages of one directory into byte order.
type treeOrder struct {
	prefix string   // of the keys that are wanted
	held   []string // common prefixes that belong behind names which are yet to come
}

// inTreeOrder changes a request with a delimiter, for the directory whose keys begin with
// begin, into one that SeaweedFS answers rightly, with more keys. from is the first wanted one.
func (s *Store) inTreeOrder(ctx context.Context, in *s3.ListObjectsV2Input, begin, from string) (*treeOrder, error) {
	o := &treeOrder{prefix: *in.Prefix}
	in.Prefix, in.StartAfter = &begin, nil
	rest, within := strings.CutPrefix(max(from, o.prefix), begin)
	name, _, _ := strings.Cut(rest, "/")
	_, last := utf8.DecodeLastRuneInString(name)
	start := name[:len(name)-last]
	if !within || start == "" {
		return o, nil
	}
	in.StartAfter, in.MaxKeys = new(begin+start), &s.pageSize
	// The server skips the directory "a" if it starts behind "a.t", or behind "a".
	for i := 1; i <= len(start); i++ {
		if name[i] >= '/' || !strings.HasPrefix(begin+name[:i], o.prefix) {
			continue
		}
		p, err := s.firstKey(ctx, begin+name[:i]+"/", "/")
		if err != nil {
			return nil, err
		}
		if len(p.objects)+len(p.prefixes) > 0 {
			o.held = append(o.held, begin+name[:i]+"/")
		}
	}
	return o, nil
}

// sort changes the next page of the server into the next one in byte order.
func (o *treeOrder) sort(p *page) {
	var last string // the name up to which the server has come
	for key := range p.keys {
		last = max(last, *key)
	}
	for _, dir := range p.prefixes {
		last = max(last, strings.TrimSuffix(dir, "/"))
	}
	p.more = p.more && (last < o.prefix || strings.HasPrefix(last, o.prefix))
	dirs := slices.Concat(o.held, p.prefixes)
	slices.Sort(dirs)
	o.held, p.prefixes = nil, nil
	for _, dir := range dirs {
		switch {
		case !strings.HasPrefix(dir, o.prefix):
		case p.more && dir > last:
			o.held = append(o.held, dir)
		default:
			p.prefixes = append(p.prefixes, dir)
		}
	}
	p.objects = slices.DeleteFunc(p.objects, func(x object) bool { return !strings.HasPrefix(x.key, o.prefix) })
}
