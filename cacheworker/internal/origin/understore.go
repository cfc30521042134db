package origin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/prometheus/client_golang/prometheus"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/bufpool"
	"millrace/cacheworker/internal/mounttable"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/internal/security"
	"millrace/internal/tracing"
	"millrace/internal/wait"
	"millrace/tier"
	"millrace/ufs"
)

const (
	// maxCuts is how often in a row a response may break off before its first page. Failed
	// requests are not retried here: the stores do that themselves.
	maxCuts = 3
	// The pauses before a request that resumes a broken response.
	firstCutPause = 20 * time.Millisecond
	maxCutPause   = firstCutPause << (maxCuts - 1)
)

// UnderStoreConfig is what an UnderStore needs.
type UnderStoreConfig struct {
	Mounts *mounttable.Table
	Trees  Trees
	Watch  *ufs.Watch // is told how the reads of native files end; may be nil
	Peers  Origin     // is asked for the objects that files of snapshots stand for
	// Refresh asks the masters for their mount table, until found holds.
	Refresh   func(ctx context.Context, found func() bool) error
	Semaphore *admit.Semaphore
	Tier      *tier.Store // may have the pages already, and keeps their metadata
	Security  security.Transport
	Counters  *Counters
}

// UnderStore is the origin that reads a ticket's file from its under-store, with one ranged
// request that is bound to the ticket's version. Under write-back that may be a version of the tree.
type UnderStore struct {
	cfg      UnderStoreConfig
	settled  *lru.Cache[block.FileID, struct{}]
	metadata *metadataCache
	segments admit.Share // of the trees with write-back, which an under-store that hangs must not fill

	// These tell an operator whether the under-store or the worker's limits make misses slow.
	queued, firstByte prometheus.Histogram
}

// NewUnderStore returns the origin, and registers its metrics.
func NewUnderStore(cfg UnderStoreConfig, reg prometheus.Registerer) (*UnderStore, error) {
	histogram := func(name, help string) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "millrace_worker_" + name, Help: help,
			Buckets: []float64{.001, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10, 30},
		})
	}
	u := &UnderStore{
		cfg:       cfg,
		metadata:  newMetadataCache(cfg.Tier),
		queued:    histogram("fetch_queue_seconds", "Time that fetches for waiting readers were held back by fetch_concurrency or max_inflight_bytes."),
		firstByte: histogram("ufs_first_byte_seconds", "Time until an under-store delivered the first byte of a read, retries included."),
	}
	u.settled, _ = lru.New[block.FileID, struct{}](maxSettled) // fails only for a size below one
	return u, errs.Wrap(errors.Join(reg.Register(u.queued), reg.Register(u.firstByte)), "register worker metrics", "")
}

// Read implements Origin. It delivers the whole extent or returns an error.
func (u *UnderStore) Read(ctx context.Context, req Request, sink Sink) (n int64, err error) {
	err = u.from(ctx, req.Ticket, req.Extent, func(s source) error {
		if s.origin != nil {
			if n += u.fromCaches(ctx, s.origin, req.Skip(n), sink); n == req.Extent.Length {
				return nil
			}
		}
		got, err := u.read(ctx, s, req.Skip(n), sink)
		n += got
		return err
	})
	return n, err
}

func (u *UnderStore) read(ctx context.Context, s source, req Request, sink Sink) (n int64, err error) {
	began, readerWaits := time.Now(), req.Priority.Current() == admit.Read
	permit, err := u.cfg.Semaphore.Acquire(ctx, s.share, req.Extent.Length, req.Priority)
	if err != nil {
		return 0, err
	}
	defer permit.Release()
	if readerWaits {
		u.queued.Observe(time.Since(began).Seconds())
	}
	if req.Untrusted && !s.checked {
		if err := u.checkSettled(ctx, s.store, req.Ticket); err != nil {
			return 0, err
		}
	}
	w, err := sink.Open(req.Extent)
	if errors.Is(err, ErrPresent) {
		return req.Extent.Length, nil
	}
	if err != nil {
		return 0, err
	}
	defer w.Close()

	pauses := wait.Doubling(firstCutPause, maxCutPause, 0.5)
	for cuts := 0; ; cuts++ {
		got, cut, err := u.receive(ctx, s, req.Skip(n), permit, w)
		n += got
		if err == nil || !cut || errs.KindOf(err) != errs.Unavailable || cuts == maxCuts {
			return n, err
		}
		if got > 0 {
			cuts = 0
			pauses.Reset()
		}
		if err := wait.For(ctx, pauses.NextBackOff()); err != nil {
			return n, err
		}
	}
}

// receive makes one request and writes its pages as they arrive. cut says that the error
// came after the response had begun.
func (u *UnderStore) receive(ctx context.Context, s source, req Request, permit *admit.Permit, w Writer) (n int64, cut bool, err error) {
	described := reading{asked: time.Now()}
	body, err := u.request(ctx, s.store, req, &described.metadata)
	if err != nil {
		return 0, false, err
	}
	defer body.Close()
	// Now, for a reader that asks as soon as it has the first page, and again when the tier has that.
	u.metadata.put(req.Ticket.FileID, described)
	defer u.metadata.put(req.Ticket.FileID, described)
	buf := bufpool.Pages.Get()
	defer bufpool.Pages.Put(buf)
	geo := req.Ticket.Geometry()
	for page, end := geo.PageRange(req.Extent); page < end; page++ {
		permit.Yield(ctx)
		part := geo.Page(page).Intersect(req.Extent)
		data := buf[:part.Length]
		if err := ReadFull(body, data, page == end-1); err != nil {
			return n, true, err
		}
		if !req.Priority.Background() {
			u.cfg.Semaphore.NoteReader()
			s.count(ctx, u.cfg.Counters, part.Length)
		}
		if err := w.Write(part.Offset, data); err != nil {
			return n, false, err
		}
		n += part.Length
	}
	permit.Succeeded()
	return n, false, nil
}

// ReadFull fills p from an under-store's response. If p is the last part, it also reads on
// to the end, where a store reports what is wrong with the response as a whole.
func ReadFull(body io.Reader, p []byte, last bool) error {
	n, err := io.ReadFull(body, p)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errs.E(errs.Unavailable, "", "", fmt.Errorf("the answer ended %d bytes early: %w", len(p)-n, io.ErrUnexpectedEOF))
	}
	if err != nil || !last {
		return err
	}
	var more [1]byte
	switch n, err := io.ReadFull(body, more[:]); {
	case n > 0:
		return errs.E(errs.Corrupt, "", "", errors.New("the under-store sent more than was asked for"))
	case errors.Is(err, io.EOF):
		return nil
	default:
		return err
	}
}

// request sends a request, and returns a body that is measured and traced.
func (u *UnderStore) request(ctx context.Context, store ufs.Store, req Request, metadata *objmeta.Metadata) (io.ReadCloser, error) {
	t, e := req.Ticket, req.Extent
	req.trace(tracing.UnderStore)
	span := tracing.From(ctx).Child("under-store read", tracing.Client)
	span.SetRange(t.Path, e.Offset, e.Length)
	sent := time.Now()
	object := objectOf(t)
	object.Metadata, object.AsFile = metadata, true
	body, err := store.Read(ctx, object, e)
	if err != nil {
		span.End(err)
		return nil, err
	}
	return &timedBody{body: body, origin: u, sent: sent, span: span}, nil
}

func objectOf(t *block.Ticket) ufs.Object {
	return ufs.Object{Path: t.Path, Tag: t.Tag, Length: t.Length, Signature: string(t.Signature)}
}

// timedBody is a response whose first byte and end are measured.
type timedBody struct {
	body   io.ReadCloser
	origin *UnderStore
	sent   time.Time
	begun  bool
	span   *tracing.Span
	err    error
}

func (b *timedBody) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	if n > 0 && !b.begun {
		b.begun = true
		took := time.Since(b.sent)
		b.origin.firstByte.Observe(took.Seconds())
		b.origin.cfg.Counters.UFSFirstByte.Observe(took)
		b.span.SetInt("millrace.first_byte_us", took.Microseconds())
	}
	if err != nil && !errors.Is(err, io.EOF) {
		b.err = err
	}
	return n, err
}

func (b *timedBody) Close() error {
	b.span.End(b.err)
	return b.body.Close()
}
