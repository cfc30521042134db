package origin

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/tier"
	"millrace/ufs"
)

// maxLoose bounds the objects whose metadata is kept outside of the tier.
const maxLoose = 16 << 10

// reading is the metadata that one response had.
type reading struct {
	metadata objmeta.Metadata
	asked    time.Time // zero if it comes from the tier
}

// replaces reports whether r says more than another reading of the same version, or is newer.
func (r reading) replaces(old reading) bool {
	m, o := r.metadata, old.metadata
	switch {
	case m == "" || o == "":
		return o == ""
	case m.Modified() != o.Modified() || o.Is(objmeta.Unsettled):
		return r.asked.After(old.asked)
	default:
		return m.Is(objmeta.HasChecksums) && !m.Is(objmeta.Unsettled)
	}
}

// metadataCache keeps metadata with the cached pages of its object. What is unsettled, or belongs
// to an object without such pages, stays in memory alone.
type metadataCache struct {
	tier *tier.Store

	mu    sync.Mutex
	loose *simplelru.LRU[block.FileID, reading]
}

func newMetadataCache(t *tier.Store) *metadataCache {
	loose, _ := simplelru.NewLRU[block.FileID, reading](maxLoose, nil) // fails only for a size below one
	return &metadataCache{tier: t, loose: loose}
}

func (c *metadataCache) get(id block.FileID) reading {
	c.mu.Lock()
	loose, _ := c.loose.Get(id)
	c.mu.Unlock()
	if kept := (reading{metadata: c.tier.Metadata(id)}); !loose.replaces(kept) {
		return kept
	}
	return loose
}

func (c *metadataCache) put(id block.FileID, r reading) {
	if r.metadata == "" || len(r.metadata) > objmeta.MaxSize {
		return
	}
	if old := c.get(id); !r.replaces(old) {
		r = old // which the tier may take by now
	}
	kept := !r.metadata.Is(objmeta.Unsettled) && c.tier.SetMetadata(id, r.metadata)
	c.mu.Lock()
	defer c.mu.Unlock()
	if kept {
		c.loose.Remove(id)
	} else {
		c.loose.Add(id, r)
	}
}

// Describe returns the metadata of a ticket's version: what came with its bytes, or else what the
// under-store says now. While that is away, metadata of the right time does, even if the query
// wants more.
func (u *UnderStore) Describe(ctx context.Context, t *block.Ticket, q objmeta.Query) (objmeta.Metadata, error) {
	held := u.metadata.get(t.FileID)
	if q.Accepts(held.metadata, time.Since(held.asked)) {
		return held.metadata, nil
	}
	fresh := reading{asked: time.Now()}
	err := u.from(ctx, t, block.Extent{}, func(s source) (err error) {
		if store, ok := ufs.As[ufs.Describer](s.store); ok {
			fresh.metadata, err = store.Describe(ctx, objectOf(t))
		}
		return err
	})
	if errs.KindOf(err) == errs.Unavailable && held.metadata != "" && held.metadata.Modified() == q.Modified {
		return held.metadata, nil
	}
	u.metadata.put(t.FileID, fresh)
	return fresh.metadata, err
}
