package s3

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"strings"

	"millrace/client"
	"millrace/gateway/judge"
	"millrace/internal/errs"
)

// list answers ListObjects and ListObjectsV2.
func (s *Server) list(ctx context.Context, c *call) error {
	q, err := parseListQuery(c.query, c.op == opListV2)
	if err != nil {
		return err
	}
	return s.listPage(ctx, c, q)
}

// listPage answers with one page of the current objects.
func (s *Server) listPage(ctx context.Context, c *call, q listQuery) error {
	for tries := 1; ; tries++ {
		b, err := s.buckets.find(ctx, &c.who, c.bucket, q.prefix)
		if err != nil {
			return err
		}
		l := lister{client: s.client, who: &c.who, b: b, q: &q}
		if err = l.page(ctx); err == nil {
			err = l.markers(ctx)
		}
		if err == nil {
			return c.document(l.document(c.bucket))
		}
		missing := isMissing(err)
		if !missing && !errors.Is(err, errMoved) {
			return err
		}
		// The under-store may be bound elsewhere, or not any more.
		same, tableErr := s.buckets.stillBound(ctx, &c.who, c.bucket, q.prefix, b)
		switch {
		case tableErr != nil:
			return tableErr
		case missing && same && l.dir == b.path && b.prefix == "" && b.mount != 0:
			return &apiError{status: http.StatusNotFound, code: "NoSuchBucket", message: err.Error()}
		case missing && same:
			return c.document(l.document(c.bucket)) // nothing has this prefix
		case same || tries == 2:
			return err
		}
	}
}

// lister makes one page of a list.
type lister struct {
	client Client
	who    *judge.Caller
	b      *binding
	q      *listQuery

	dir   string // the directory that is listed
	name  string // how the names in it begin
	names []listed
	// truncated says that there may be more, after last.
	truncated bool
	last      string

	came     bool   // the SDK has yielded an entry
	limit    int    // of the SDK's latest list; 0: none
	seen     int    // entries that it has yielded
	lastSeen string // the key of the last one
}

// listed is an object, or a common prefix if entry is nil.
type listed struct {
	name  string
	entry *client.Entry
}

// lastKey, appended to a prefix, sorts after all UTF-8 keys with that prefix.
const lastKey = "\U0010FFFF"

// page fills the page.
func (l *lister) page(ctx context.Context) error {
	q := l.q
	if q.limit == 0 || strings.Contains(q.prefix, "\x00") {
		return nil
	}
	after, some := l.begin()
	rel, inside := strings.CutPrefix(q.prefix, l.b.prefix)
	l.dir = l.b.path
	if at := strings.LastIndexByte(rel, '/'); inside && at >= 0 {
		if !isPath(rel[:at]) {
			return nil
		}
		l.dir, rel = l.b.below(rel[:at]), rel[at+1:]
	}
	if inside {
		l.name = rel
	}
	switch {
	case !some:
		return nil
	case q.delimiter == "":
		return l.take(ctx, client.ListOptions{Recursive: true}, after)
	case q.delimiter == "/" && inside:
		// A directory sorts before its contents, so a page that starts inside it skips it.
		start := len(l.b.key(l.dir, true))
		if at := strings.IndexByte(after[min(start, len(after)):], '/'); at >= 0 {
			after = after[:start+at+1]
		}
		return l.take(ctx, client.ListOptions{Ordered: true}, after)
	default:
		return l.groups(ctx, after)
	}
}

// begin returns the key after which the listing starts, or "" if it starts before all bound keys.
// some is false if the listing must be empty.
func (l *lister) begin() (after string, some bool) {
	for _, prefix := range []string{l.q.prefix, l.b.prefix} {
		if !strings.HasPrefix(l.q.after, prefix) {
			return "", l.q.after < prefix
		}
	}
	return l.q.after, true
}

// add puts a name into the page, unless that is full.
func (l *lister) add(n listed) bool {
	if len(l.names) == l.q.limit {
		l.truncated = true
		return false
	}
	l.names = append(l.names, n)
	l.last = n.name
	return true
}

// take fills the page with what the SDK lists.
func (l *lister) take(ctx context.Context, o client.ListOptions, after string) error {
	// One extra entry shows whether the listing is truncated. A page of maxKeys does without it,
	// since it would cost the under-store a second request.
	o.Limit = min(l.q.limit-len(l.names)+1, maxKeys)
	for n, err := range l.entries(ctx, o, after) {
		if err != nil {
			return err
		}
		if !l.add(n) {
			return nil
		}
	}
	if l.limit > 0 && l.seen >= l.limit {
		l.truncated, l.last = true, l.lastSeen
	}
	return nil
}

// groups fills the page where keys are grouped by any delimiter.
func (l *lister) groups(ctx context.Context, after string) error {
	q, common := l.q, ""
	for {
		skipped := 0
		for n, err := range l.entries(ctx, client.ListOptions{Recursive: true}, after) {
			if err != nil {
				return err
			}
			if at := strings.Index(n.name[len(q.prefix):], q.delimiter); at >= 0 {
				n = listed{name: n.name[:len(q.prefix)+at+len(q.delimiter)]}
				if n.name == common || n.name <= q.after {
					common = n.name
					if skipped++; skipped > maxKeys { // it is cheaper to start a new listing after them
						break
					}
					continue
				}
				common = n.name
			}
			if !l.add(n) || common != "" && strings.HasPrefix(l.b.prefix, common) { // all other keys have this prefix too
				return nil
			}
		}
		if skipped <= maxKeys {
			return nil
		}
		after = common + lastKey
	}
}

// entries yields what the SDK lists after a key.
func (l *lister) entries(ctx context.Context, o client.ListOptions, after string) iter.Seq2[listed, error] {
	o.Prefix, o.Markers, o.Coherent = l.name, true, true
	if after != "" {
		rel := strings.TrimPrefix(after, l.b.prefix)
		if isPath(strings.TrimSuffix(rel, "/")) {
			o.After = l.b.below(rel)
		} else {
			o.Limit = 0 // what is before it must be skipped here
		}
	}
	left := leftOut{l: l, after: after, dirs: o.Ordered}
	o.LeftOut = left.add
	return func(yield func(listed, error) bool) {
		l.seen, l.limit = 0, o.Limit
		for e, err := range l.who.List(ctx, l.client, l.dir, o) {
			if !left.flush(yield) {
				return
			}
			if err != nil {
				if l.came && isMissing(err) { // a client would take the part for the whole
					err = errs.E(errs.Unavailable, "list", l.dir, err).WithHint("it went away while it was listed: try again")
				}
				yield(listed{}, err)
				return
			}
			key := l.b.key(e.Path, e.Dir)
			l.came = true
			l.seen++
			l.lastSeen = key
			if !l.wants(key, after) || l.b.otherAt(e.Path) != "" {
				continue
			}
			if !e.Dir && !l.b.holds(e) {
				yield(listed{}, moved(l.dir))
				return
			}
			n := listed{name: key, entry: e}
			if e.Dir && !e.Marker {
				n.entry = nil
			}
			if !yield(n, nil) {
				return
			}
		}
		left.flush(yield)
	}
}

// wants reports whether a key has the listing's prefix and sorts after another key.
func (l *lister) wants(key, after string) bool {
	return key > after && strings.HasPrefix(key, l.q.prefix)
}

// leftOut is what the SDK's list could not show since its last entry.
type leftOut struct {
	l     *lister
	after string
	// dirs means that the listing includes directories. The SDK leaves out one that has the name
	// of a file, but for S3 it is still a common prefix.
	dirs     bool
	prefixes []string
	failure  error
}

// add records a name that the SDK has left out. It ignores other under-stores, which are not part
// of the bucket, and under-stores whose root does not exist, which hide nothing.
func (o *leftOut) add(name client.LeftOut) {
	l := o.l
	if l.b.otherAt(name.Path) != "" {
		return
	}
	if name.Failed {
		if o.failure == nil && !errors.Is(name.Err, errs.NotFound) {
			o.failure = errs.Wrap(name.Err, "list", name.Path)
		}
		return
	}
	p, isDir := strings.CutSuffix(name.Path, "/")
	if !o.dirs || !isDir || p == l.dir || !isPath(strings.TrimPrefix(p, "/")) {
		return
	}
	if key := l.b.key(p, true); l.wants(key, o.after) {
		o.prefixes = append(o.prefixes, key)
	}
}

// flush yields what was added since its last call.
func (o *leftOut) flush(yield func(listed, error) bool) bool {
	for _, p := range o.prefixes {
		if !yield(listed{name: p}, nil) {
			return false
		}
	}
	o.prefixes = o.prefixes[:0]
	if o.failure != nil {
		yield(listed{}, o.failure)
		return false
	}
	return true
}
