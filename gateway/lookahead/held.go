package lookahead

import (
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/client"
)

// maxHeld bounds the files of all held listings together, at about 400 bytes each.
const maxHeld = 64 << 10

// held keeps the most recently used listings for read-ahead.
type held struct {
	mu    sync.Mutex
	dirs  *simplelru.LRU[string, client.Listing]
	files int
}

func newHeld() *held {
	h := &held{}
	// NewLRU fails for a size below one only.
	h.dirs, _ = simplelru.NewLRU(maxHeld, func(_ string, l client.Listing) { h.files -= len(l.Paths) })
	return h
}

// add replaces the listing of a directory.
func (h *held) add(dir string, files []*client.Entry, complete bool) {
	l := client.Listing{Paths: make([]string, len(files)), Entry: func(i int) *client.Entry { return files[i] }, Complete: complete}
	for i, e := range files {
		l.Paths[i] = e.Path
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.dirs.Remove(dir)
	h.dirs.Add(dir, l)
	for h.files += len(files); h.files > maxHeld; {
		h.dirs.RemoveOldest()
	}
}

func (h *held) listing(dir string) client.Listing {
	h.mu.Lock()
	defer h.mu.Unlock()
	l, _ := h.dirs.Get(dir)
	return l
}
