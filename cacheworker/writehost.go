package cacheworker

import (
	"context"
	"errors"
	"io"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/bufpool"
	"millrace/cacheworker/internal/origin"
	"millrace/cacheworker/internal/sender"
	"millrace/cacheworker/writes"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/tier"
	"millrace/ufs"
)

const (
	// settleAfter is when a version whose tag is made of time stamps has settled.
	settleAfter = 3 * time.Second
	// maxSettling bounds the written versions that wait for that. More are cached when
	// they are read.
	maxSettling = 1 << 14
)

// writeHost implements writes.Host.
type writeHost struct {
	w        *Worker
	settling chan settling
}

type settling struct {
	t   *block.Ticket
	due time.Time
}

func newWriteHost(w *Worker) *writeHost {
	return &writeHost{w: w, settling: make(chan settling, maxSettling)}
}

// Store implements writes.Host.
func (h *writeHost) Store(ctx context.Context, mount uint64) (ufs.Store, func(), error) {
	return h.w.mounts.Store(ctx, mount)
}

// Target implements writes.Host.
func (h *writeHost) Target(mount uint64, p string) (writes.Target, error) {
	return h.w.target(mount, p)
}

// Sender lets writes share their windows with write-back and copy jobs.
func (h *writeHost) Sender() *sender.Sender { return h.w.sender }

// Announce implements writes.Leader.
func (h *writeHost) Announce(ctx context.Context, r *api.CommittedRequest) (*api.CommittedReply, error) {
	return h.w.masters.Committed(ctx, r)
}

// AwaitHolders implements writes.Leader.
func (h *writeHost) AwaitHolders(ctx context.Context, r *api.AwaitHoldersRequest) error {
	return h.w.masters.AwaitHolders(ctx, r)
}

// KeepAttributes implements writes.Leader.
func (h *writeHost) KeepAttributes(ctx context.Context, r *api.KeepAttributesRequest) (*api.KeepAttributesReply, error) {
	return h.w.masters.KeepAttributes(ctx, r)
}

// file returns how a written version is kept: as a replica, unless this worker owns it.
func (h *writeHost) file(t *block.Ticket) tier.File {
	return h.w.owners.FileOf(t, h.w.owners.RoleOf(t, blockio.ReadRequest{Replica: true}))
}

// Adopt implements writes.Host.
func (h *writeHost) Adopt(ctx context.Context, t *block.Ticket, name string, crcs []uint32) error {
	return h.w.tier.Adopt(ctx, h.file(t), name, crcs)
}

// Fill implements writes.Host.
func (h *writeHost) Fill(ctx context.Context, t *block.Ticket, content io.ReaderAt) error {
	buf := bufpool.Pages.Get()
	defer bufpool.Pages.Put(buf)
	f, geo := h.file(t), t.Geometry()
	for page := range geo.Pages() {
		e := geo.Page(page)
		_, err := content.ReadAt(buf[:e.Length], e.Offset)
		if err == nil {
			err = h.fillPage(f, page, e, buf[:e.Length])
		}
		if err != nil && !errors.Is(err, errs.NotCached) || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
	}
	return nil
}

func (h *writeHost) fillPage(f tier.File, page int64, e block.Extent, data []byte) error {
	handle, err := h.w.tier.Acquire(f, e)
	if err != nil {
		return err
	}
	defer handle.Release()
	if handle.Has(page) {
		return nil
	}
	space, err := handle.Reserve(e)
	if err != nil {
		return err
	}
	defer space.Release()
	_, err = space.Fill(page, data)
	return err
}

// LoadLater implements writes.Host.
func (h *writeHost) LoadLater(t *block.Ticket) {
	select {
	case h.settling <- settling{t, time.Now().Add(settleAfter)}:
	default:
	}
}

// run loads written versions as they settle. They are read back from the under-store,
// since somebody may have changed them under the same tag until then.
func (h *writeHost) run(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case s := <-h.settling:
			if err := h.load(ctx, *s.t, s.due); err != nil {
				h.w.log.DebugContext(ctx, "a written file is not cached", "path", s.t.Path, "err", err)
			}
		}
	}
}

func (h *writeHost) load(ctx context.Context, t block.Ticket, due time.Time) error {
	if err := wait.For(ctx, time.Until(due)); err != nil {
		return err
	}
	store, release, err := h.Store(ctx, t.MountID)
	if err != nil {
		return err
	}
	defer release()
	if info, err := store.Stat(ctx, t.Path); err != nil || info.Tag != t.Tag || info.Unsettled || t.Length == 0 {
		return err
	}
	t.Unsettled = false
	body, err := store.Read(ctx, ufs.Object{Path: t.Path, Tag: t.Tag, Length: t.Length}, t.Geometry().Whole())
	if err != nil {
		return err
	}
	defer body.Close()
	return h.Fill(ctx, &t, writes.ReaderFunc(func(p []byte, off int64) error { return origin.ReadFull(body, p, off+int64(len(p)) == t.Length) }))
}

// Reader implements writes.Host. What it reads goes into a new version, so each cached
// page is compared with its checksum.
func (h *writeHost) Reader(ctx context.Context, t *block.Ticket, cachedOnly bool) io.ReaderAt {
	return writes.ReaderFunc(func(p []byte, off int64) error {
		r := reader{w: h.w, t: t, geo: t.Geometry(), to: &intoMemory{p}, priority: admit.Read, verify: true, cachedOnly: cachedOnly, forWorker: true}
		end := off + int64(len(p))
		if end > t.Length {
			return errs.E(errs.Invalid, "read", t.Path, io.ErrUnexpectedEOF)
		}
		for ; off < end; off += pieceSize {
			if err := r.piece(ctx, block.Extent{Offset: off, Length: min(end-off, pieceSize)}); err != nil {
				return err
			}
		}
		return nil
	})
}

// intoMemory is a blockio.Responder that fills a buffer.
type intoMemory struct{ rest []byte }

// Write implements blockio.Responder.
func (m *intoMemory) Write(p []byte) error {
	m.rest = m.rest[copy(m.rest, p):]
	return nil
}

// SendFile implements blockio.Responder.
func (m *intoMemory) SendFile(f blockio.FileSection, off, n int64) error {
	if got, err := f.ReadAt(m.rest[:n], off); int64(got) < n {
		return err
	}
	m.rest = m.rest[n:]
	return nil
}

// PageCRC implements blockio.Responder.
func (*intoMemory) PageCRC(int64, uint32) {}
