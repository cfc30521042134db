// Package lookahead lists a directory in the background when programs look up its files one by
// one. The SDK caches the entries, so later lookups need no call to a master, and reads ahead
// along the listing.
//
// Invariants: no request waits for a listing; a few directories are listed at a time, and a few
// more are queued; Run waits for all its goroutines.
package lookahead

import (
	"context"
	"iter"
	"path"
	"sync"
	"time"

	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/siblings"
)

const (
	// parallel is how many directories are listed at a time, and waiting how many more
	// wait for their turn.
	parallel = 4
	waiting  = 16
	// rememberAtOnce is how many entries of a list are remembered together.
	rememberAtOnce = 256
)

// Client is what a Lister needs of the SDK.
type Client interface {
	List(ctx context.Context, path string, o client.ListOptions) iter.Seq2[*client.Entry, error]
	Remember(entries []*client.Entry)
}

// aheadReader is a Client that reads ahead across files.
type aheadReader interface {
	ReadAhead(cached func(dir string) client.Listing) (stop func())
}

var _ aheadReader = (*client.Client)(nil)

// Lister lists ahead. Its methods are safe for concurrent use.
type Lister struct {
	client Client
	listed func(dir string, files []*client.Entry)
	count  *siblings.Counter
	queue  chan listing
	held   *held
}

type listing struct {
	dir     string
	names   int
	account *access.Account
}

// New makes a Lister. If listed is not nil, it is called with the files of each useful listing.
func New(c Client, listed func(dir string, files []*client.Entry)) *Lister {
	return &Lister{client: c, listed: listed, count: siblings.New(), queue: make(chan listing, waiting), held: newHeld()}
}

// Asked counts a lookup of a path that went to a master.
func (l *Lister) Asked(p string) { l.AskedFor(nil, p) }

// AskedFor is Asked for an account, which may be nil. Only its own listing tells which entries it may use.
func (l *Lister) AskedFor(a *access.Account, p string) {
	dir := path.Dir(p)
	names := l.count.Look(dir, time.Now())
	if names == 0 {
		return
	}
	select {
	case l.queue <- listing{dir, names, a}:
	default:
		l.count.Listed(dir, false)
	}
}

// Run lists until ctx ends.
func (l *Lister) Run(ctx context.Context) {
	if c, ok := l.client.(aheadReader); ok {
		defer c.ReadAhead(l.held.listing)()
	}
	var listings sync.WaitGroup
	defer listings.Wait()
	for range parallel {
		listings.Go(func() {
			for {
				select {
				case one := <-l.queue:
					l.count.Listed(one.dir, !l.list(ctx, one))
				case <-ctx.Done():
					return
				}
			}
		})
	}
}

// list caches the entries of a directory, and reports whether that was useful.
func (l *Lister) list(ctx context.Context, one listing) bool {
	some := make([]*client.Entry, 0, rememberAtOnce)
	defer func() { l.client.Remember(some) }()
	var files []*client.Entry
	for e, err := range l.client.List(access.WithAccount(ctx, one.account), one.dir, client.ListOptions{WithTickets: true, Prefetch: one.names}) {
		if err != nil || !time.Now().Before(e.ValidUntil) {
			return false
		}
		if some = append(some, e); len(some) == rememberAtOnce {
			l.client.Remember(some)
			some = some[:0]
		}
		if !e.Dir && (e.Ticket != nil || one.account == nil) {
			files = append(files, e)
		}
		if one.names--; one.names == 0 {
			break
		}
	}
	l.held.add(one.dir, files, one.names > 0)
	if l.listed != nil {
		l.listed(one.dir, files)
	}
	return true
}

// Serves reports whether a cached entry, which may be nil, saves an account the lookup.
func Serves(e *client.Entry, a *access.Account) bool { return e != nil && (!e.Restricted || a == nil) }
