package fileattr

import (
	"github.com/cespare/xxhash/v2"
	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/client"
	"millrace/fuse/internal/procstatus"
	"millrace/internal/attr"
)

// maxReadLinks bounds ReadLinks. rsync reads thousands of links before it makes the first.
const maxReadLinks = 1 << 17

// ReadLinks remembers the origins of links that programs have read. To the kernel, cp, mv and rsync make new
// links, which would get the trust of the mount's user. So a link counts as a copy if its maker has read one
// with the same target. It is safe for concurrent use.
type ReadLinks struct {
	origins *lru.Cache[uint64, attr.Origin]
}

// NewReadLinks returns an empty set.
func NewReadLinks() ReadLinks {
	origins, _ := lru.New[uint64, attr.Origin](maxReadLinks) // the size is positive
	return ReadLinks{origins: origins}
}

func (ReadLinks) key(thread uint32, target string) uint64 {
	return xxhash.Sum64String(procstatus.Program(thread) + "\x00" + target) // a collision can only lower the trust
}

// Read returns the target of a link for a thread.
func (r ReadLinks) Read(thread uint32, link *client.Attr) []byte {
	if origin := link.Origin; origin != "" {
		key := r.key(thread, link.Link)
		if earlier, met := r.origins.Get(key); met {
			origin = origin.Or(earlier)
		}
		r.origins.Add(key, origin)
	}
	return []byte(link.Link)
}

// Origin returns that of a link which a thread makes; none if that is no copy.
func (r ReadLinks) Origin(thread uint32, target string) attr.Origin {
	if target == "" || r.origins.Len() == 0 {
		return ""
	}
	origin, _ := r.origins.Get(r.key(thread, target))
	return origin
}

// Save returns the set for a handover.
func (r ReadLinks) Save() map[uint64]attr.Origin {
	all := make(map[uint64]attr.Origin)
	for _, key := range r.origins.Keys() {
		all[key], _ = r.origins.Peek(key)
	}
	return all
}

// Restore is the reverse of Save.
func (r ReadLinks) Restore(all map[uint64]attr.Origin) {
	for key, origin := range all {
		r.origins.Add(key, origin)
	}
}
