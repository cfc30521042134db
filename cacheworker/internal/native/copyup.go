package native

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/cacheworker/internal/bufpool"
	"millrace/durable/replica"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/internal/wait"
	"millrace/ufs"
)

const (
	// A copy-up reads up to copyChunks at a time, each with a request of its own. All copy-ups of
	// a worker have buffers for maxCopyChunks.
	copyChunks    = 16
	maxCopyChunks = 64
)

// CopyUp copies a version from its object into segments, unless it has some. It is errs.Stale if
// the version or its object is gone.
func (s *Service) CopyUp(ctx context.Context, c *api.CopyUp) error {
	version := c.GetVersion()
	whole := block.Extent{Length: version.GetSize()}
	found := s.newReader(ctx, version, nil, whole)
	if err := found.locate(); err != nil || found.known.GetObject() == nil && !whole.IsEmpty() {
		return err
	}
	batch := s.Node.NewBatch(version.GetVolume())
	defer batch.Release()
	if err := s.copyInto(ctx, batch, c, found.known); err != nil {
		return errs.Wrap(err, "copy the file's bytes from the under-store", "")
	}
	headers, err := s.headersOf(ctx, version.GetVolume(), found.known.GetObject())
	if err != nil {
		return err
	}
	_, err = s.commitBatch(ctx, batch, func() (*api.TreeCommitRequest, error) {
		commit := &api.TreeCommit{Inode: c.GetInode(), CopyUp: true, BaseTag: version.GetTag(), Size: whole.Length, Headers: headers}
		for span := range batch.Within(whole) {
			commit.Extents = append(commit.Extents, wire.FromSpan(span))
		}
		return &api.TreeCommitRequest{Op: &api.TreeOp{Volume: version.GetVolume(), Change: &api.TreeOp_Commit{Commit: commit}}}, nil
	})
	return err
}

// fits reports whether a copy-up leaves the disks half of their free space.
func (s *Service) fits(c *api.CopyUp) bool {
	return c.GetVersion().GetSize() <= s.Node.Disks.Space().Free/2
}

// headersOf returns the properties of an object that hold for its later versions too. Bytes that
// were copied are kept without them if the object has gone since.
func (s *Service) headersOf(ctx context.Context, volume uint64, o *api.StoredObject) (map[string][]byte, error) {
	below, obj, release, err := s.openObject(ctx, volume, o)
	if err != nil {
		return nil, err
	}
	defer release()
	ctx, cancel := context.WithTimeout(ctx, s.Node.Stall)
	defer cancel()
	headers, all := make(map[string][]byte), map[string]string(nil)
	if store, ok := ufs.As[ufs.Describer](below); ok && o.GetMount() != 0 { // what readers of the snapshot got so far
		var m objmeta.Metadata
		m, err = store.Describe(ctx, obj)
		all = maps.Collect(m.Headers())
	} else if store, ok := ufs.As[ufs.Amender](below); ok && o != nil {
		all, err = store.Properties(ctx, obj)
	}
	if errors.Is(goneIsStale(err), errs.Stale) {
		return headers, nil
	}
	for name, value := range all {
		if name != "x-amz-meta-mtime" && name != "x-amz-meta-md5chksum" && name != "x-amz-version-id" {
			headers[name] = []byte(value)
		}
	}
	return headers, err
}

// copyInto reads chunks in parallel, and writes them in order, so that they join to long extents.
func (s *Service) copyInto(ctx context.Context, batch *replica.Batch, c *api.CopyUp, known *api.ExtentsReply) error {
	g, failed := errgroup.WithContext(ctx)
	g.SetLimit(copyChunks)
	turn := make(chan struct{})
	close(turn)
	for off, size := int64(0), c.GetVersion().GetSize(); off < size && s.copying.Acquire(failed, 1) == nil; off += bufpool.ChunkSize {
		mine, next := turn, make(chan struct{})
		turn = next
		g.Go(func() error {
			defer s.copying.Release(1)
			buf := bufpool.Chunks.Get()
			defer bufpool.Chunks.Put(buf)
			data := buf[:min(bufpool.ChunkSize, size-off)]
			if err := s.readChunk(failed, c.GetVersion(), known, data, off); err != nil {
				return err
			}
			select {
			case <-mine:
			case <-failed.Done():
				return failed.Err()
			}
			err := s.writeChunk(failed, batch, c.GetInode(), data, off)
			if err == nil {
				close(next)
			}
			return err
		})
	}
	return cmp.Or(g.Wait(), ctx.Err())
}

// readChunk waits for an under-store that is away, for as long as a write waits for the cluster.
func (s *Service) readChunk(ctx context.Context, version *api.ExtentsRequest, known *api.ExtentsReply, p []byte, off int64) error {
	ctx, cancel := context.WithTimeout(ctx, s.Node.Stall)
	defer cancel()
	if o := known.GetObject(); o.GetMount() != 0 {
		n := s.readCached(ctx, o, p, off)
		p, off = p[n:], off+n
	}
	for pauses := wait.Doubling(100*time.Millisecond, 2*time.Second, 0.5); ; {
		err := s.newReader(ctx, version, known, block.Extent{Offset: off, Length: int64(len(p))}).readAll(p)
		if !errors.Is(err, errs.Unavailable) && !errors.Is(err, errs.Throttled) || wait.For(ctx, pauses.NextBackOff()) != nil {
			return err
		}
	}
}

func (s *Service) writeChunk(ctx context.Context, batch *replica.Batch, inode uint64, data []byte, off int64) error {
	ctx, cancel := context.WithTimeout(ctx, s.Node.Stall)
	defer cancel()
	for waiting := (shortage{}); len(data) > 0; {
		n := min(int64(len(data)), block.MaxRecord)
		err := batch.Write(ctx, inode, off, data[:n])
		switch {
		case err == nil:
			data, off = data[n:], off+n
		case errors.Is(err, errPending):
			err = s.gaveUp(err)
		case errors.Is(err, errs.NoSpace) && ctx.Err() == nil:
			err = s.awaitSpace(ctx, &waiting, false, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
