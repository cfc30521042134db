package s3

import (
	"path"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/client"
	"millrace/gateway/lookahead"
)

const (
	// maxNeighbors bounds the entries held for all directories together, at some 400 bytes each.
	maxNeighbors = 64 << 10
	// Up to sweepMost local files are prepared for each one that is read, in batches of at least
	// sweepLeast. Preparing one in vain costs a tenth of a GET.
	sweepMost, sweepLeast = 6, 32
)

// ahead prepares for the likely next requests. Programs read the objects of a directory one by
// one, and each costs a call to a master and one to a worker. Batches are much cheaper. So after
// a few objects the directory is listed, and each further read prepares some other files that are
// cached on this host.
type ahead struct {
	*lookahead.Lister

	client Client

	mu        sync.Mutex
	neighbors *simplelru.LRU[string, *neighbors] // by directory
	held      int                                // entries in there
}

// neighbors are files of one directory.
type neighbors struct {
	entries []*client.Entry
	read    int // objects since the listing
	swept   int // entries that were prepared
}

func newAhead(c Client) *ahead {
	a := &ahead{client: c}
	a.Lister = lookahead.New(c, a.hold)
	// NewLRU fails for a size below one only.
	a.neighbors, _ = simplelru.NewLRU(maxNeighbors, func(_ string, n *neighbors) { a.held -= len(n.entries) })
	return a
}

// reads records that a file is read.
func (a *ahead) reads(p string) {
	if list := a.next(path.Dir(p)); len(list) > 0 {
		a.client.PrepareCached(list)
	}
}

// next counts a read in a directory, and returns the files to prepare now.
func (a *ahead) next(dir string) []*client.Entry {
	a.mu.Lock()
	defer a.mu.Unlock()
	n, ok := a.neighbors.Get(dir)
	if !ok {
		return nil
	}
	n.read++
	end := min(n.read*sweepMost, len(n.entries))
	if end-n.swept < sweepLeast && end < len(n.entries) {
		return nil
	}
	list := n.entries[n.swept:end]
	if n.swept = end; end == len(n.entries) {
		a.neighbors.Remove(dir)
	}
	return list
}

// hold keeps files to prepare while others of their directory are read. A longer listing replaces
// one that begins with the same files.
func (a *ahead) hold(dir string, entries []*client.Entry) {
	a.mu.Lock()
	defer a.mu.Unlock()
	n := &neighbors{entries: entries}
	if old, ok := a.neighbors.Peek(dir); ok {
		n.read, n.swept = old.read, min(old.swept, len(entries))
		a.neighbors.Remove(dir)
	}
	a.neighbors.Add(dir, n)
	a.held += len(entries)
	for a.held > maxNeighbors {
		a.neighbors.RemoveOldest()
	}
}
