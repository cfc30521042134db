package objstore

import (
	"context"
	"sort"
	"strings"
	"time"
)

// Query asks for a page of the keys that begin with a prefix.
type Query struct {
	Prefix    string
	Delimited bool   // keys with a slash behind the prefix come as common prefixes
	After     string // the page begins behind this key
	Token     string // or behind the page that had this one
	Most      int32
	// Any says that it only matters whether there is an entry, and not how it is spelled.
	Any bool
}

// Page is the answer to a Query. It may be empty and not the last.
type Page struct {
	Objects  []Object
	Prefixes []string // each has an object below it
	More     bool
	Token    string    // of the next page
	Now      time.Time // when the server answered, by its own clock
	Order    Order
}

// Keys yields the places of the keys.
func (p *Page) Keys(yield func(*string) bool) {
	for i := range p.Objects {
		if !yield(&p.Objects[i].Key) {
			return
		}
	}
}

// Dirs yields the places of the common prefixes.
func (p *Page) Dirs(yield func(*string) bool) {
	for i := range p.Prefixes {
		if !yield(&p.Prefixes[i]) {
			return
		}
	}
}

// Holds reports whether a key of the page begins with prefix; known is false
// if none does and a later page may have one.
func (p *Page) Holds(prefix string) (found, known bool) {
	i := sort.Search(len(p.Objects), func(i int) bool { return p.Objects[i].Key >= prefix })
	j := sort.Search(len(p.Prefixes), func(j int) bool { return p.Prefixes[j] >= prefix })
	found = (i < len(p.Objects) && strings.HasPrefix(p.Objects[i].Key, prefix)) ||
		(j < len(p.Prefixes) && strings.HasPrefix(p.Prefixes[j], prefix))
	return found, found || i < len(p.Objects) || j < len(p.Prefixes) || !p.More
}

// IsEmptyDir reports whether p is all that there is below a directory that q asks for, and has no entry.
func (p *Page) IsEmptyDir(q Query) bool {
	return strings.HasSuffix(q.Prefix, "/") && q.After+q.Token == "" && !p.More && len(p.Objects)+len(p.Prefixes) == 0
}

// continues reports whether a page follows p, and makes q, which asked for p, ask for that.
func (p *Page) continues(q *Query) bool {
	if !p.More || p.Token == "" || p.Token == q.Token {
		return false
	}
	q.Token = p.Token
	return true
}

// HasKeys reports whether a key begins with prefix.
func HasKeys(ctx context.Context, l Lister, prefix string, delimited bool) (bool, error) {
	for q := (Query{Prefix: prefix, Delimited: delimited, Most: 1, Any: true}); ; {
		p, err := l.List(ctx, q)
		if err != nil {
			return false, err
		}
		if found := len(p.Objects)+len(p.Prefixes) > 0; found || !p.continues(&q) {
			return found, nil
		}
	}
}
