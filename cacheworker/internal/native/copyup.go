package native

import (
	"cmp"
	"context"
	"errors"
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
	metadata, err := s.copyInto(ctx, batch, c, found.known)
	if err != nil {
		return errs.Wrap(err, "copy the file's bytes from the under-store", "")
	}
	_, err = s.commitBatch(ctx, batch, func() (*api.TreeCommitRequest, error) {
		commit := &api.TreeCommit{Inode: c.GetInode(), CopyUp: true, BaseTag: version.GetTag(), Size: whole.Length, Headers: lastingHeaders(metadata)}
		for span := range batch.Within(whole) {
			commit.Extents = append(commit.Extents, wire.FromSpan(span))
		}
		return &api.TreeCommitRequest{Op: &api.TreeOp{Volume: version.GetVolume(), Change: &api.TreeOp_Commit{Commit: commit}}}, nil
	})
	return err
}

// lastingHeaders returns the properties of an object that hold for its later versions too. The
// bucket's default encryption is left to the bucket.
func lastingHeaders(m objmeta.Metadata) map[string][]byte {
	headers := make(map[string][]byte)
	for name, value := range m.Headers() {
		outdated := name == "x-amz-meta-mtime" || name == "x-amz-meta-md5chksum"
		if objmeta.IsProperty(name) && !outdated && (name != "x-amz-server-side-encryption" || value != "AES256") {
			headers[name] = []byte(value)
		}
	}
	return headers
}

// copyInto reads chunks in parallel, and writes them in order, so that they join to long extents.
func (s *Service) copyInto(ctx context.Context, batch *replica.Batch, c *api.CopyUp, known *api.ExtentsReply) (metadata objmeta.Metadata, _ error) {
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
			got, err := s.readChunk(failed, c.GetVersion(), known, data, off)
			if err != nil {
				return err
			}
			select {
			case <-mine:
			case <-failed.Done():
				return failed.Err()
			}
			if err = s.writeChunk(failed, batch, c.GetInode(), data, off); err == nil {
				metadata = got
				close(next)
			}
			return err
		})
	}
	err := cmp.Or(g.Wait(), ctx.Err())
	return metadata, err
}

// readChunk waits for an under-store that is away, for as long as a write waits for the cluster.
func (s *Service) readChunk(ctx context.Context, version *api.ExtentsRequest, known *api.ExtentsReply, p []byte, off int64) (objmeta.Metadata, error) {
	ctx, cancel := context.WithTimeout(ctx, s.Node.Stall)
	defer cancel()
	for pauses := wait.Doubling(100*time.Millisecond, 2*time.Second, 0.5); ; {
		r := s.newReader(ctx, version, known, block.Extent{Offset: off, Length: int64(len(p))})
		err := r.readAll(p)
		if !errors.Is(err, errs.Unavailable) && !errors.Is(err, errs.Throttled) || wait.For(ctx, pauses.NextBackOff()) != nil {
			return r.object, err
		}
	}
}

func (s *Service) writeChunk(ctx context.Context, batch *replica.Batch, inode uint64, data []byte, off int64) error {
	ctx, cancel := context.WithTimeout(ctx, s.Node.Stall)
	defer cancel()
	for ; len(data) > 0; off += block.MaxRecord {
		n := min(int64(len(data)), block.MaxRecord)
		if err := batch.Write(ctx, inode, off, data[:n]); errors.Is(err, errPending) {
			return s.gaveUp(err)
		} else if err != nil {
			return err
		}
		data = data[n:]
	}
	return nil
}
