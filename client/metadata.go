package client

import (
	"context"
	"errors"
	"maps"
	"time"

	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/internal/retry"
)

// maxKeptMetadata is the size of the largest metadata that a client caches, in bytes.
const maxKeptMetadata = 1 << 10

// MetadataOptions say what Metadata returns.
type MetadataOptions struct {
	// Checksums wants the x-amz-checksum-* headers even if the under-store has to be asked for
	// them. Otherwise they are there if they are cached.
	Checksums bool
}

// described is the metadata that a worker gave for an entry.
type described struct {
	metadata objmeta.Metadata
	entry    *Entry
}

// Metadata returns the headers that S3 stores with the object, by names in lower case:
// "content-type", "x-amz-meta-NAME" and their like. Files of other under-stores have none.
//
// Workers cache them with the object's bytes, so that it is best called after a read. If they
// are not cached and the object has been replaced, the error is ErrStale.
func (f *File) Metadata(ctx context.Context, o MetadataOptions) (map[string]string, error) {
	e, cache := f.entry, f.c.entries
	if d, ok := cache.described.Get(e.FileID); ok && cache.stillDescribes(d, e, o) {
		return maps.Collect(d.metadata.Headers()), nil
	}
	q := objmeta.Query{Modified: e.MTime.Unix(), Checksums: o.Checksums}
	var m objmeta.Metadata
	err := retry.WhileHard(ctx, e.Path, func() (err error) {
		m, err = f.remote.Describe(ctx, time.Now().Add(f.c.cfg.ReadRetryFor.Std()), q, e.Asked)
		return err
	})
	switch {
	case errors.Is(err, errs.Stale), errors.Is(err, errs.NotFound):
		cache.markStale(e.Path)
		return nil, errs.E(errs.Stale, "read the metadata of", e.Path, err).WithHint("it has changed or was deleted since it was opened: open it again")
	case err != nil:
		return nil, errs.Wrap(err, "read the metadata of", e.Path)
	case len(m) <= maxKeptMetadata:
		cache.described.Add(e.FileID, described{m, e})
	}
	return maps.Collect(m.Headers()), nil
}

// stillDescribes reports whether cached metadata may be given for an entry of the same version.
func (c *entryCache) stillDescribes(d described, e *Entry, o MetadataOptions) bool {
	switch {
	case d.metadata == "":
		return true
	case o.Checksums && !d.metadata.Is(objmeta.HasChecksums):
		return false
	case !e.Asked.After(d.entry.Asked):
		return true
	default:
		return e.MTime.Equal(d.entry.MTime) && !d.metadata.Is(objmeta.Unsettled) && !c.invalidated.Within(e.Path, d.entry.Asked)
	}
}
