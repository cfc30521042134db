package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"millrace/client"
	"millrace/gateway/judge"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
)

const (
	// tableEvery is how often the table is refreshed while it is in use.
	tableEvery = 5 * time.Second
	// tableFresh is the maximum age of a table by which something is reported as missing.
	tableFresh = time.Second
)

// binding says which keys of a bucket are which files: PREFIXk is PATH/k.
type binding struct {
	prefix string // "" or with a slash at its end
	path   string
	// mount is the under-store mount that is bound there; 0: files may be of any.
	mount uint64
	// nested are the mounts below path that show the same objects as mount would: s3://B/d at
	// /m/d, where s3://B is at /m.
	nested []uint64
	// others are the paths below path at which anything else is bound.
	others []string
	stores stores
}

// bucket is what is known of one bucket.
type bucket struct {
	bindings []binding // the longest prefix first
	region   string    // "" for us-east-1
	// clash says that two servers have a bucket of this name.
	clash string
}

// table has the buckets, derived from the under-stores and the configuration.
type table struct {
	buckets map[string]*bucket
	at      time.Time
	rebound uint64 // that of buckets before it was asked for
}

// buckets keeps the table.
type buckets struct {
	client     Client
	configured []string
	now        atomic.Pointer[table]
	used       atomic.Bool   // since the last renewal
	rebound    atomic.Uint64 // counts the changes of the mount table that were announced

	mu     sync.Mutex // held while the masters are asked
	failed time.Time  // when they last did not answer
	err    error      // and why
}

// current returns the table, and asks for it only where there is none yet.
func (b *buckets) current(ctx context.Context) (*table, error) {
	b.used.Store(true)
	if t := b.now.Load(); t != nil {
		return t, nil
	}
	return b.fresh(ctx)
}

// fresh returns a table that is at most tableFresh old, and has all announced changes.
// Concurrent callers share one call.
func (b *buckets) fresh(ctx context.Context) (*table, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	rebound := b.rebound.Load()
	if t := b.now.Load(); t != nil && time.Since(t.at) < tableFresh && t.rebound == rebound {
		return t, nil
	}
	if time.Since(b.failed) < tableFresh {
		return nil, b.err
	}
	mounts, err := b.client.ListUFS(ctx)
	if err != nil {
		if ctx.Err() == nil { // a canceled request says nothing about the masters
			b.failed, b.err = time.Now(), err
		}
		return nil, err
	}
	t := newTable(mounts, b.configured)
	t.rebound = rebound
	b.now.Store(t)
	return t, nil
}

// renew refreshes the table while it is in use, until ctx ends.
func (b *buckets) renew(ctx context.Context) {
	if c, ok := b.client.(noticer); ok {
		defer c.OnNotice(func(n client.Notice) {
			if n.Rebound {
				b.rebound.Add(1)
			}
		})()
	}
	tick := time.NewTicker(tableEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if b.used.Swap(false) {
			// While no master answers, the old table is used. That is safe, since each file names
			// its under-store.
			_, _ = b.fresh(ctx)
		}
	}
}

// newTable builds the table. A configured bucket overrides an under-store's of the same name.
func newTable(mounts []client.UFSMount, configured []string) *table {
	t := &table{buckets: map[string]*bucket{}, at: time.Now()}
	mounts = slices.Clone(mounts)
	slices.SortFunc(mounts, func(a, b client.UFSMount) int { return cmp.Compare(a.Path, b.Path) })
	first := map[string]client.UFSMount{}
	for _, m := range mounts {
		if !ufskind.Of(m.URI).S3API {
			continue
		}
		name, prefix := ufskind.Split(m.URI)
		if prefix != "" {
			prefix += "/"
		}
		b := t.buckets[name]
		if b == nil {
			b = &bucket{region: m.Options["region"]}
			t.buckets[name], first[name] = b, m
		}
		if f := first[name]; f.Options["endpoint"] != m.Options["endpoint"] {
			b.clash = fmt.Sprintf("Two servers have a bucket %s, bound at %s and %s. "+
				"Say in gateway.s3.buckets which names they have here, such as %q.", name, f.Path, m.Path, name+"="+f.Path)
		}
		// Among bindings with the same prefix, a caller gets the first that it may see.
		b.bindings = append(b.bindings, newBinding(mounts, m, prefix))
	}
	for _, b := range t.buckets {
		slices.SortStableFunc(b.bindings, func(a, b binding) int { return cmp.Compare(len(b.prefix), len(a.prefix)) })
	}
	for _, text := range configured {
		if name, p, err := parseBucket(text); err == nil { // as Validate has seen
			t.buckets[name] = &bucket{bindings: []binding{{path: p, stores: storesAt(mounts, p)}}}
		}
	}
	return t
}

// newBinding returns the binding of an S3 mount.
func newBinding(mounts []client.UFSMount, m client.UFSMount, prefix string) binding {
	b := binding{prefix: prefix, path: m.Path, mount: m.ID, stores: storesAt(mounts, m.Path)}
	for _, o := range mounts {
		rel, _ := nspath.Rel(o.Path, m.Path)
		if rel == "" { // not below m
			continue
		}
		here := strings.TrimSuffix(m.URI, "/") + "/" + rel
		if strings.TrimSuffix(o.URI, "/") == here && o.Options["endpoint"] == m.Options["endpoint"] {
			b.nested = append(b.nested, o.ID)
		} else {
			b.others = append(b.others, o.Path)
		}
	}
	return b
}

// holds reports whether a file belongs to the bucket, and not to an under-store that has replaced
// it.
func (b *binding) holds(e *client.Entry) bool {
	return b.mount == 0 || e.MountID == b.mount || slices.Contains(b.nested, e.MountID)
}

// bucket returns a bucket as the caller may see it. It refreshes the table before it reports that
// there is none.
func (b *buckets) bucket(ctx context.Context, who *judge.Caller, name string) (*bucket, error) {
	t, err := b.current(ctx)
	if err == nil && t.buckets[name].seenBy(who) == nil {
		t, err = b.fresh(ctx)
	}
	if err != nil {
		return nil, err
	}
	found := t.buckets[name].seenBy(who)
	switch {
	case found == nil && !who.ReadsAll():
		return nil, denied("Millrace has nothing of the bucket " + name + " that both this caller and the gateway may read. " +
			"An administrator can bind it (`millrace ufs add`) and allow it (`millrace access grant`).")
	case found == nil:
		return nil, denied("Millrace has nothing of the bucket " + name + ". Bind it (`millrace ufs add /PATH s3://" + name +
			"`), give a path this name in gateway.s3.buckets, or read it without AWS_ENDPOINT_URL_S3.")
	case found.clash != "":
		return nil, denied(found.clash)
	}
	return found, nil
}

// find returns the binding that a key, or the prefix of a list, is in.
func (b *buckets) find(ctx context.Context, who *judge.Caller, name, key string) (*binding, error) {
	found, err := b.bucket(ctx, who, name)
	if err != nil {
		return nil, err
	}
	return found.find(name, key)
}

// stillBound reports whether a fresh table still has the same binding for a key.
func (b *buckets) stillBound(ctx context.Context, who *judge.Caller, name, key string, then *binding) (bool, error) {
	if _, err := b.fresh(ctx); err != nil {
		return false, err
	}
	now, err := b.find(ctx, who, name, key)
	if err != nil {
		return false, err
	}
	return now.mount == then.mount && now.path == then.path, nil
}

// find returns the binding that a key, or the prefix of a list, is in. The name of
// a bound directory itself, without its slash, is in it too if it is in no other.
func (b *bucket) find(name, key string) (*binding, error) {
	for _, has := range []func(prefix string) bool{
		func(p string) bool { return strings.HasPrefix(key, p) },
		func(p string) bool { return key+"/" == p },
	} {
		if i := slices.IndexFunc(b.bindings, func(o binding) bool { return has(o.prefix) }); i >= 0 {
			return &b.bindings[i], nil
		}
	}
	bound := make([]string, 0, len(b.bindings))
	for _, o := range b.bindings {
		if uri := "s3://" + name + "/" + o.prefix; !slices.Contains(bound, uri) {
			bound = append(bound, uri)
		}
	}
	return nil, denied("Millrace has only " + strings.Join(bound, ", ") + " of this bucket. Bind the rest as well " +
		"(`millrace ufs add`), or read it without AWS_ENDPOINT_URL_S3.")
}

// errNoPath says that a key has no place in a tree of files.
var errNoPath = errors.New("no tree of files has this key")

// file returns the path of a key's file.
func (b *binding) file(key string) (string, error) {
	rel, ok := strings.CutPrefix(key, b.prefix)
	if !ok || !isPath(rel) {
		return "", errNoPath
	}
	p := b.below(rel)
	if o := b.otherAt(p); o != "" {
		return "", denied("Millrace has another under-store at " + o + ", where this key would be. " +
			"Bind the bucket elsewhere as well, or read it without AWS_ENDPOINT_URL_S3.")
	}
	return p, nil
}

// otherAt returns the mount point of another under-store that covers p, or "" if there is none.
func (b *binding) otherAt(p string) string {
	for _, o := range b.others {
		if nspath.Within(p, o) {
			return o
		}
	}
	return ""
}

// isPath reports whether rel is made of names that files can have.
func isPath(rel string) bool {
	for name := range strings.SplitSeq(rel, "/") {
		if name == "" || name == "." || name == ".." {
			return false
		}
	}
	return !strings.Contains(rel, "\x00")
}

// below returns the namespace path of rel, which is not empty. It keeps a trailing slash.
func (b *binding) below(rel string) string { return strings.TrimSuffix(b.path, "/") + "/" + rel }

// key returns the key of a file, or the common prefix of a directory.
func (b *binding) key(p string, dir bool) string {
	rel := strings.TrimPrefix(strings.TrimPrefix(p, b.path), "/")
	if dir && rel != "" {
		rel += "/"
	}
	return b.prefix + rel
}

// errMoved means that the table is out of date.
var errMoved = errors.New("another under-store was bound here a moment ago")

func moved(p string) error {
	return errs.E(errs.Unavailable, "read", p, errMoved).WithHint("try again")
}
