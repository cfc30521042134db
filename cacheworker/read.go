package cacheworker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/blockio"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/bufpool"
	"millrace/cacheworker/internal/fetch"
	"millrace/cacheworker/internal/origin"
	"millrace/cacheworker/internal/placement"
	"millrace/cacheworker/internal/readahead"
	"millrace/cacheworker/internal/referral"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/internal/tracing"
	"millrace/tier"
)

// pieceSize bounds what one read pins in the tier at a time, in bytes.
const pieceSize = 8 << 20

// corruptTries bounds how often one read fetches a page anew that turned out
// to be damaged on the disk; then it has the page from the under-store alone.
const corruptTries = 3

// Open implements blockio.Handler: it decides whether the ticket can be
// served here.
func (w *Worker) Open(ctx context.Context, t *block.Ticket) (blockio.File, error) {
	if err := w.checkTicket(ctx, t); err != nil {
		return nil, err
	}
	return w.open(t), nil
}

// OpenNow implements blockio.PromptHandler. Whatever would have to ask a master fails, and is left to Judge and Open.
func (w *Worker) OpenNow(ctx context.Context, guest blockio.Guest, t *block.Ticket) (_ blockio.File, until time.Time) {
	g, ok := guest.(*principal)
	if !ok || g.token.Load() == nil && w.deps.Security.Required() { // local users' rights are renewed whatever the context
		return nil, until
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	cancel()
	until, _, err := g.judge(ctx, "open_read", t)
	if err != nil || w.checkTicket(ctx, t) != nil {
		return nil, until
	}
	return w.open(t), until
}

// open is Open for a ticket that has been checked.
func (w *Worker) open(t *block.Ticket) *openFile {
	return &openFile{w: w, t: t, readers: w.ahead.Open(t.FileID, t.Geometry())}
}

// Describe implements blockio.Describer.
func (w *Worker) Describe(ctx context.Context, t *block.Ticket, q objmeta.Query) (objmeta.Metadata, error) {
	if err := w.checkTicket(ctx, t); err != nil {
		return "", err
	}
	return w.source.Describe(ctx, t, q)
}

// checkTicket validates a ticket that came from outside, and makes sure that its mount is
// known.
func (w *Worker) checkTicket(ctx context.Context, t *block.Ticket) error {
	if err := t.Validate(); err != nil {
		return errs.E(errs.Invalid, "", "", err)
	}
	if t.ExpiredAt(time.Now()) {
		return errs.E(errs.Permission, "", "", fmt.Errorf("the ticket expired at %v", t.Expiry))
	}
	_, err := w.findMount(ctx, t.MountID)
	return err
}

// findMount returns an under-store mount, which may be younger than the last heartbeat.
func (w *Worker) findMount(ctx context.Context, id uint64) (*api.UFSMount, error) {
	if m := w.mounts.Spec(id); m != nil {
		return m, nil
	}
	asked := w.refresh(ctx, func() bool { return w.mounts.Known(id) })
	switch m := w.mounts.Spec(id); {
	case m != nil:
		return m, nil
	case asked != nil:
		return nil, errs.E(errs.Unavailable, "", "", fmt.Errorf("under-store mount %d is not known here: %w", id, asked))
	default:
		return nil, errs.E(errs.NotFound, "", "", fmt.Errorf("under-store mount %d does not exist", id))
	}
}

// openFile is one ticket that is open on one connection.
type openFile struct {
	w       *Worker
	t       *block.Ticket
	readers *readahead.File
}

// verifies reports whether every read is to be checked, as the under-store
// mount has it now: a file stays open here for long.
func (f *openFile) verifies() bool { return f.w.mounts.Verifies(f.t.MountID) }

// Close implements blockio.File. Fetches that it started go on.
func (f *openFile) Close() error {
	f.readers.Close()
	return nil
}

// Read implements blockio.File.
func (f *openFile) Read(ctx context.Context, req blockio.ReadRequest, to blockio.Responder) error {
	r := reader{
		file: f, req: req, w: f.w, t: f.t, geo: f.t.Geometry(), to: to, priority: priorityOf(req.Priority), verify: f.verifies(),
		role: f.w.owners.RoleOf(f.t, req), forWorker: forWorker(req),
		cachedOnly: req.CachedOnly || req.ReadThrough && f.w.owners.Owner(f.t, req.Extent.Offset) != f.w.ID(),
	}
	if req.Extent.Intersect(r.geo.Whole()) != req.Extent && !req.Extent.IsEmpty() {
		return errs.E(errs.Invalid, "read", f.t.Path, fmt.Errorf("%v is not in the file of %d bytes", req.Extent, f.t.Length))
	}
	if f.turnsAway(req) {
		return errShared
	}
	if !r.verify && !f.t.Unsettled {
		if kept := f.w.hot.get(f.t, &req); kept != nil {
			f.hit(ctx, req, 1)
			return kept.send(req.Extent, to)
		}
	}
	if err := f.admit(ctx, req, r.role); err != nil {
		return err
	}
	if r.priority == admit.Read {
		f.w.sem.NoteReader()
	}
	uncached := !r.cachedOnly && f.w.needsLayout(ctx, f.t, req.Extent)
	r.fetchAnnounced(ctx)
	for rest := req.Extent; !rest.IsEmpty(); {
		piece := block.Extent{Offset: rest.Offset, Length: min(rest.Length, pieceSize-rest.Offset%pieceSize)}
		rest = block.Extent{Offset: piece.End(), Length: rest.End() - piece.End()}
		var err error
		if uncached {
			err = byLayout(ctx, r, piece)
		} else {
			err = r.piece(ctx, piece)
		}
		if err != nil {
			return err
		}
		if to != (discard{}) {
			f.served(req, piece)
		}
	}
	return nil
}

// priorityOf converts the priority of a request.
func priorityOf(p blockio.Priority) admit.Priority {
	switch p {
	case blockio.PriorityRead:
		return admit.Read
	case blockio.PriorityLoad:
		return admit.Load
	default:
		return admit.Repair
	}
}

// served counts the bytes e that were sent. Those for another worker count as served there.
func (f *openFile) served(req blockio.ReadRequest, e block.Extent) {
	if req.Extent.Offset == 0 {
		f.w.ahead.Touched(f.t.FileID)
	}
	if !req.Local && (!forWorker(req) || req.Priority == blockio.PriorityRead) {
		f.w.counters.origins.RemoteBytes.Add(e.Length)
	}
	if forWorker(req) {
		f.w.counters.peerSent.Add(e.Length)
		return
	}
	f.w.counters.bytesServed.Add(e.Length)
	if !req.Local && !f.t.Unsettled {
		f.w.heat.note(f.w.owners.Unit(f.t, req.Extent.Offset), e)
		if f.t.Length >= referral.MinLength {
			f.w.crowds.note(f.t.FileID, req.Host, e.Length, time.Now())
		}
	}
}

// ReadNow implements blockio.Prompt.
func (f *openFile) ReadNow(ctx context.Context, req blockio.ReadRequest, p []byte) (crc uint32, ok bool) {
	if f.t.Unsettled || f.verifies() || f.turnsAway(req) {
		return 0, false
	}
	e := req.Extent
	if kept := f.w.hot.get(f.t, &req); kept != nil {
		copy(p, kept.bytes[e.Offset:])
		f.hit(ctx, req, 1)
		return kept.crc, true
	}
	if crc, ok = f.w.tier.ReadNow(tier.FileOf(f.t), p, e.Offset); !ok {
		return 0, false
	}
	f.hit(ctx, req, 1)
	return crc, true
}

// SendNow implements blockio.Prompt.
func (f *openFile) SendNow(ctx context.Context, req blockio.ReadRequest, to blockio.Responder) (ok bool, err error) {
	if f.t.Unsettled || f.verifies() || f.turnsAway(req) {
		return false, nil
	}
	e := req.Extent
	h, file := f.w.tier.AcquireNow(tier.FileOf(f.t), e)
	if h == nil {
		return false, nil
	}
	defer h.Release()
	if !req.Local && req.Priority == blockio.PriorityRead {
		f.w.sem.NoteReader()
	}
	r := reader{w: f.w, t: f.t, geo: f.t.Geometry(), to: to}
	first, end := r.geo.PageRange(e)
	f.hit(ctx, req, end-first)
	return true, r.sendFile(h, first, end, file, e.Offset, e.Length)
}

// hit counts a read of pages that were all there, and starts to fetch what a
// sequential reader will want.
func (f *openFile) hit(ctx context.Context, req blockio.ReadRequest, pages int64) {
	f.served(req, req.Extent)
	if forWorker(req) {
		return
	}
	f.w.counters.pageHits.Add(pages)
	f.readAhead(ctx, req, req.Extent, readahead.Hit)
}

// reader serves one request.
type reader struct {
	file       *openFile
	req        blockio.ReadRequest
	w          *Worker
	t          *block.Ticket
	geo        block.Geometry
	to         blockio.Responder
	priority   admit.Priority
	cachedOnly bool
	forWorker  bool
	role       placement.Role
	verify     bool
	corrupt    int // damaged pages met
}

// fetchAnnounced starts to fetch what the client is about to ask for, so that it comes at the same time.
func (r *reader) fetchAnnounced(ctx context.Context) {
	if r.cachedOnly || r.t.Unsettled {
		return
	}
	want := fetch.Pages{Ticket: r.t, Priority: r.priority, Role: r.role}
	if e := r.req.Extent; r.req.Following > 0 {
		e.Length += r.req.Following
		r.w.prefetch(ctx, want, e.Intersect(r.geo.Block(r.geo.BlockOf(e.Offset))))
	}
	for _, e := range r.req.Ahead {
		r.w.prefetch(ctx, want, e)
	}
}

// piece serves the bytes e.
func (r *reader) piece(ctx context.Context, e block.Extent) error {
	if r.t.Unsettled {
		return r.bypass(ctx, e)
	}
	for try := 1; ; try++ {
		n, err := r.pinned(ctx, e, try == 1)
		if !errors.Is(err, fetch.ErrVanished) {
			return err
		}
		e = block.Extent{Offset: e.Offset + n, Length: e.Length - n}
		if try == fetch.VanishTries {
			return r.bypass(ctx, e)
		}
	}
}

// pinned serves e under one handle of the tier, and returns how many bytes it
// served. The first try counts, and starts to fetch what comes behind e.
func (r *reader) pinned(ctx context.Context, e block.Extent, firstTry bool) (int64, error) {
	h, err := r.w.tier.Acquire(r.w.owners.FileOf(r.t, r.role), e)
	if err != nil {
		return 0, err
	}
	defer h.Release()
	if r.verify {
		h.VerifyAlways()
	}
	first, end := r.geo.PageRange(e)
	missing := pagesIn(h.Missing())
	if firstTry && !r.forWorker {
		r.w.counters.pageHits.Add(end - first - missing)
		r.w.counters.pageMisses.Add(missing)
	}
	if missing > 0 && r.cachedOnly && !r.req.Referred {
		return 0, errs.NotCached
	}
	found := readahead.Hit
	if missing > 0 && !r.cachedOnly {
		if found, err = r.w.demand(ctx, fetch.Pages{Ticket: r.t, Handle: h, First: first, End: end, Priority: r.priority, Role: r.role}); err != nil {
			return 0, err
		}
	}
	if firstTry && !r.forWorker {
		next := block.Extent{Offset: e.End(), Length: pieceSize}.Intersect(r.req.Extent)
		r.w.prefetch(ctx, fetch.Pages{Ticket: r.t, Priority: admit.ReadAhead, Role: r.role}, next)
		r.file.readAhead(ctx, r.req, e, found)
	}
	reached, err := r.walk(ctx, h, e)
	return max(r.geo.PagesExtent(0, reached).Length-e.Offset, 0), err
}

func pagesIn(runs []block.Extent) int64 {
	var n int64
	for _, e := range runs {
		n += (e.Length + block.PageSize - 1) / block.PageSize
	}
	return n
}

// walk answers with the bytes e in order, waiting for what is not there yet.
// It returns the first page that it did not serve.
func (r *reader) walk(ctx context.Context, h *tier.Handle, e block.Extent) (page int64, err error) {
	page, end := r.geo.PageRange(e)
	for page < end {
		run := page
		for run < end && h.Has(run) {
			run++
		}
		if run > page {
			sent, err := r.send(h, page, run, e)
			page += sent
			if err == nil {
				r.corrupt = 0 // the bound is on one page's tries
				continue
			}
			_, unreadable := errors.AsType[*fetch.BypassError](err)
			switch {
			case unreadable, dropped(err) && r.corrupt >= corruptTries:
				if err = r.bypass(ctx, r.geo.PagesExtent(page, page+1).Intersect(e)); err != nil {
					return page, err
				}
				page++
				r.corrupt = 0
				continue
			case !dropped(err), r.cachedOnly:
				return page, err
			}
			r.corrupt++
			if h.Has(page) { // for this handle alone: the whole file is gone
				return page, fetch.ErrVanished
			}
			continue
		}
		want := fetch.Pages{Ticket: r.t, Handle: h, First: page, End: end, Priority: r.priority, Role: r.role}
		sent, err := r.await(ctx, want, e)
		page += sent
		if _, bypass := errors.AsType[*fetch.BypassError](err); bypass {
			// The space may be there for what comes behind this request's size.
			for run = page + 1; run < min(end, page+r.w.fetcher.RequestPages()) && !h.Has(run); {
				run++
			}
			err = r.bypass(ctx, r.geo.PagesExtent(page, run).Intersect(e))
			if err == nil {
				page = run
				r.corrupt = 0
			}
		}
		if err != nil {
			return page, err
		}
	}
	return page, nil
}

// await waits for the first of the pages. It returns how many it has sent, of the bytes e, without the tier.
func (r *reader) await(ctx context.Context, want fetch.Pages, e block.Extent) (sent int64, err error) {
	switch {
	case r.cachedOnly && r.req.Referred:
		return r.passOn(ctx, want, e)
	case r.cachedOnly:
		return 0, errs.NotCached
	case r.role == placement.Optional:
		return r.w.fetcher.Receive(ctx, want, e, sinkOf(r.to))
	default:
		return 0, r.w.fetcher.Ensure(ctx, want)
	}
}

func sinkOf(to blockio.Responder) origin.SinkFunc {
	return func(_ int64, data []byte) error { return to.Write(data) }
}

// dropped reports whether the tier has dropped a damaged page. The reader that finds the
// damage gets Corrupt; later ones, and its own next attempt, get NotCached.
func dropped(err error) bool {
	return errors.Is(err, errs.Corrupt) || errors.Is(err, errs.NotCached)
}

// bypass answers with the bytes e without caching them. Those of a replica are relayed from the
// owner, as far as that answers.
func (r *reader) bypass(ctx context.Context, e block.Extent) error {
	if r.cachedOnly {
		return errs.NotCached
	}
	to, bypassed := r.to, &r.w.counters.bypassedBytes // a closure over r would put every reader on the heap
	if r.role != placement.Owned {
		req := origin.Request{Ticket: r.t, Extent: e, Priority: admit.NewSharedPriority(r.priority)}
		n, err := r.w.peers.Relay(ctx, req, sinkOf(to))
		if n > 0 {
			tracing.From(ctx).Note(tracing.Peer)
		}
		if e = req.Skip(n).Extent; err != nil || e.IsEmpty() {
			return err
		}
	}
	return r.w.fetcher.Bypass(ctx, r.t, e, func(data []byte) error {
		err := to.Write(data)
		if err == nil {
			bypassed.Add(int64(len(data)))
		}
		return err
	})
}

// send answers with the bytes of e in the pages [first, end), which are
// present, and returns how many pages it sent.
func (r *reader) send(h *tier.Handle, first, end int64, e block.Extent) (int64, error) {
	run := r.geo.PagesExtent(first, end).Intersect(e)
	if file, base, ok := h.Section(run.Offset, run.Length); ok {
		if err := r.sendFile(h, first, end, file, base, run.Length); err != nil {
			return 0, err
		}
		return end - first, nil
	}
	// A part that cannot be sent from its file, or a page that is to be
	// verified, which reading it does.
	buf := bufpool.Pages.Get()
	defer bufpool.Pages.Put(buf)
	part := r.geo.Page(first).Intersect(e)
	var sums pageSums
	sums.take(h, first, first+1)
	if _, err := h.ReadAt(buf[:part.Length], part.Offset); err != nil {
		if !dropped(err) {
			err = &fetch.BypassError{Err: err}
		}
		return 0, err
	}
	if err := r.to.Write(buf[:part.Length]); err != nil {
		return 0, err
	}
	sums.tell(r.to, first)
	return 1, nil
}

// sendFile answers with n bytes at base of the backing file, which are in the
// pages [first, end).
func (r *reader) sendFile(h *tier.Handle, first, end int64, file *os.File, base, n int64) error {
	// Before the bytes go out: should the page be dropped meanwhile, its
	// checksum is what tells the client.
	var sums pageSums
	sums.take(h, first, end)
	if err := r.to.SendFile(file, base, n); err != nil {
		if errors.Is(err, syscall.EIO) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			r.probe(h, first, end)
		}
		return err
	}
	sums.tell(r.to, first)
	return nil
}

// probe reads pages that could not be sent, so that the tier drops those that
// the disk does not give any more: the next read fetches them.
func (r *reader) probe(h *tier.Handle, first, end int64) {
	buf := bufpool.Pages.Get()
	defer bufpool.Pages.Put(buf)
	for page := first; page < end; page++ {
		e := r.geo.Page(page)
		_, _ = h.ReadAt(buf[:e.Length], e.Offset) // for what it does to the page
	}
}

// pageSums are the checksums of the pages of one send, taken before it.
type pageSums struct {
	crcs [pieceSize/block.PageSize + 1]uint32
	n    int
}

// take notes the checksums of the pages [first, end), of which all that are
// present in a row count.
func (s *pageSums) take(h *tier.Handle, first, end int64) {
	for page := first; page < end; page++ {
		crc, ok := h.PageCRC(page)
		if !ok {
			return
		}
		s.crcs[s.n] = crc
		s.n++
	}
}

func (s *pageSums) tell(to blockio.Responder, first int64) {
	for i, crc := range s.crcs[:s.n] {
		to.PageCRC(first+int64(i), crc)
	}
}

// forWorker reports whether the request is from another worker, which counts the bytes and
// reads ahead by itself.
func forWorker(req blockio.ReadRequest) bool { return req.CachedOnly || req.ReadThrough }
