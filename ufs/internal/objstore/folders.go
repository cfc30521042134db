package objstore

import (
	"context"
	"errors"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"millrace/internal/errs"
)

// A Folder stands at its name "a" in the server's listing, but its directory belongs at "a/", behind "a.txt".

// lookupsAtOnce bounds the requests that complete one page.
const lookupsAtOnce = 16

// folders moves the Folders of one listing to the places of their directories.
type folders struct {
	delimited bool     // they become common prefixes, and otherwise markers
	held      []Object // whose places are behind the pages so far
}

// foldersBefore returns the folders that stand before the start of a query, and whose directories come after it.
func (s *Store) foldersBefore(ctx context.Context, q Query) ([]Object, error) {
	found := make([]Object, len(q.After))
	var lookups errgroup.Group
	lookups.SetLimit(lookupsAtOnce)
	for i := max(len(q.Prefix), 1); i < len(q.After) && strings.HasPrefix(q.After, q.Prefix); i++ {
		if q.After[i] == '/' && q.Delimited {
			break
		} else if q.After[i] >= '/' || q.After[i-1] == '/' {
			continue
		}
		lookups.Go(func() error {
			head, err := s.bucket.Head(ctx, q.After[:i], HeadOptions{})
			if found[i] = head.Object; errors.Is(err, errs.NotFound) || errors.Is(err, errs.Permission) || errors.Is(err, errs.Invalid) {
				return nil
			}
			return err
		})
	}
	err := lookups.Wait()
	return slices.DeleteFunc(found, func(o Object) bool { return !o.Folder }), err
}

// place changes the next page of the server.
func (f *folders) place(p *Page) {
	var last string
	for key := range p.Dirs {
		last = *key
	}
	for _, o := range p.Objects {
		if last = max(last, o.Key); o.Folder {
			f.held = append(f.held, o)
		}
	}
	if len(f.held) == 0 {
		return
	}
	p.Objects = slices.DeleteFunc(p.Objects, func(o Object) bool { return o.Folder })
	f.held = slices.DeleteFunc(f.held, func(o Object) bool {
		switch o.Key, o.Folder = o.Key+"/", false; {
		case p.More && o.Key > last:
			return false
		case f.delimited:
			p.Prefixes = append(p.Prefixes, o.Key)
		default:
			p.Objects = append(p.Objects, o)
		}
		return true
	})
	slices.Sort(p.Prefixes)
	slices.SortStableFunc(p.Objects, func(a, b Object) int { return strings.Compare(a.Key, b.Key) })
	p.Prefixes = slices.Compact(p.Prefixes)
	p.Objects = slices.CompactFunc(p.Objects, func(a, b Object) bool { return a.Key == b.Key })
}
