package loader

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/cacheworker/internal/fetch"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/tier"
)

// task loads the items of one task. It implements loadjob.Loader.
type task struct {
	*Config

	job      *admit.Job
	claim    *tier.Claim // of the job; may be nil
	medium   tier.Medium // empty: any
	verifies bool
	copies   map[*block.Ticket]bool // the items that are further copies of what their owner has loaded
}

// Load implements loadjob.Loader.
func (k *task) Load(ctx context.Context, t *block.Ticket, e block.Extent) (loaded, cached int64, err error) {
	if err := k.Accept(ctx, t); err != nil {
		return 0, 0, errs.Wrap(err, "load", t.Path)
	}
	if t.Unsettled {
		return 0, 0, errs.E(errs.Busy, "load", t.Path, errors.New("the file was changed a moment ago and may change again unseen"))
	}
	if k.medium != "" && !k.Tier.HasMedium(k.medium) {
		return 0, 0, errs.E(errs.Invalid, "load", t.Path, fmt.Errorf(
			"worker %s has no cache directory on %s; give it one, or load onto a medium that millrace status shows for it", k.Worker, k.medium))
	}
	if err := k.Tier.Admits(tier.FileOf(t), k.medium); err != nil {
		return 0, 0, errs.Wrap(err, "load", t.Path)
	}
	loaded, cached, err = k.loadData(ctx, t, e)
	if refusal, ok := errors.AsType[*tier.RuleError](err); ok {
		err = errs.E(errs.KindOf(err), "", "", fmt.Errorf("worker %s: %w", k.Worker, refusal))
	} else if errors.Is(err, errs.NoSpace) {
		err = k.noSpace(err)
	}
	return loaded, cached, errs.Wrap(err, "load", t.Path)
}

// noSpace explains where a load found no space, and what to do about it.
func (k *task) noSpace(cause error) error {
	var dirs []string
	for _, d := range k.Tier.Status() {
		if k.medium != "" && d.Medium != k.medium {
			continue
		}
		text := fmt.Sprintf("%s has %v, %v of them used and %v held by open files",
			d.Dir, size.Bytes(d.Capacity), size.Bytes(d.Used), size.Bytes(d.Held))
		if d.Pinned > 0 {
			text += fmt.Sprintf("; %v are pinned", size.Bytes(d.Pinned))
		}
		if d.Limit < d.Capacity && d.State == tier.StateOK {
			text += fmt.Sprintf("; its file system has space for %v of them, beyond what free_share keeps free", size.Bytes(d.Limit))
		}
		dirs = append(dirs, text)
	}
	text := fmt.Sprintf("no free space in the cache of worker %s (%s)", k.Worker, strings.Join(dirs, "; "))
	if k.claim != nil { // the master gives the advice, once for the job
		return errs.E(errs.NoSpace, "", "", fmt.Errorf("%s: %w", text, cause))
	}
	return errs.E(errs.NoSpace, "", "", fmt.Errorf("%s: %w; free other paths, close files, or give the worker a larger cache directory or its file system more free space", text, cause))
}

// piece is the part of an item that one request brings.
type piece struct {
	h          *tier.Handle
	first, end int64 // pages
	length     int64 // bytes
	missing    int64 // bytes that were not cached
}

// loadData loads an item without its holes, which count as cached.
func (k *task) loadData(ctx context.Context, t *block.Ticket, e block.Extent) (loaded, cached int64, _ error) {
	if k.Layouts.IsOrdinary(t) {
		return k.load(ctx, t, e)
	}
	for part := range k.Layouts.Parts(ctx, t, e.Intersect(t.Geometry().Whole())) {
		if part.Hole {
			cached += part.Length
			continue
		}
		fetched, found, err := k.load(ctx, t, part.Extent)
		if loaded, cached = loaded+fetched, cached+found; err != nil {
			return loaded, cached, err
		}
	}
	return loaded, cached, nil
}

// load does for a range all that its task says.
func (k *task) load(ctx context.Context, t *block.Ticket, e block.Extent) (loaded, cached int64, err error) {
	if loaded, cached, err = k.fill(ctx, t, e); err != nil {
		return loaded, cached, err
	}
	if err = k.restore(ctx, t, e); err != nil {
		return loaded, cached, err
	}
	// A reader may have chosen the file's directory at the same time.
	if err = k.Tier.MoveTo(ctx, t.FileID, k.medium, k.claim); err == nil && k.verifies {
		err = k.verify(ctx, t, e)
	}
	return loaded, cached, err
}

// fill waits for the item's admission, reserves space for all of e, and fetches what is
// missing.
func (k *task) fill(ctx context.Context, t *block.Ticket, e block.Extent) (loaded, cached int64, err error) {
	item, err := k.job.Begin(ctx, t.MountID, e.Length)
	if err != nil {
		return 0, 0, err
	}
	defer item.End()
	if err := k.Tier.MoveTo(ctx, t.FileID, k.medium, k.claim); err != nil {
		return 0, 0, err
	}
	g := t.Geometry()
	pages := g.PagesExtent(g.PageRange(e))
	h, err := k.Tier.Acquire(tier.FileOf(t), pages)
	if err != nil {
		return 0, 0, err
	}
	defer h.Release()
	h.Claim(k.claim)
	if len(h.Missing()) == 0 {
		return 0, e.Length, nil
	}
	reserved, err := h.ReserveOn(k.medium, k.claim, pages)
	if errors.Is(err, errs.NoSpace) && k.outdateOthers(t) {
		reserved, err = h.ReserveOn(k.medium, k.claim, pages)
	}
	if err != nil {
		return 0, 0, err
	}
	space := k.Fetcher.ShareSpace(t, pages, k.claim, reserved, k.copies[t])
	defer k.Fetcher.ReleaseSpace(space)
	return k.fetchAll(ctx, t, e, item)
}

// fetchAll fetches the pages of e, as many requests at a time as the item may have.
func (k *task) fetchAll(ctx context.Context, t *block.Ticket, e block.Extent, item *admit.Item) (loaded, cached int64, err error) {
	request := k.Fetcher.RequestPages() * block.PageSize
	var ahead []piece
	defer func() {
		for _, p := range ahead {
			p.h.Release()
		}
	}()
	for rest := e.Intersect(t.Geometry().Whole()); !rest.IsEmpty() || len(ahead) > 0; {
		if !rest.IsEmpty() && len(ahead) < item.Requests() {
			length := min(rest.Length, request-rest.Offset%request, k.job.Step(request))
			p, err := k.begin(ctx, t, block.Extent{Offset: rest.Offset, Length: length})
			if err != nil {
				return loaded, cached, err
			}
			ahead = append(ahead, p)
			if rest = (block.Extent{Offset: rest.Offset + length, Length: rest.Length - length}); rest.IsEmpty() {
				item.Paid()
			}
			continue
		}
		if err := k.finish(ctx, t, &ahead[0]); err != nil {
			return loaded, cached, err
		}
		loaded += ahead[0].missing
		cached += ahead[0].length - ahead[0].missing
		ahead[0].h.Release()
		ahead = ahead[1:]
	}
	return loaded, cached, nil
}

// finish waits for what is missing of a piece.
func (k *task) finish(ctx context.Context, t *block.Ticket, p *piece) error {
	for try := 1; ; try++ {
		var err error
		for page := p.first; page < p.end && err == nil; page++ {
			err = k.Fetcher.Ensure(ctx, fetch.Pages{Ticket: t, Handle: p.h, First: page, End: p.end, Priority: admit.Load})
		}
		if !errors.Is(err, fetch.ErrVanished) || try == fetch.VanishTries {
			return err
		}
		again, err := k.begin(ctx, t, t.Geometry().PagesExtent(p.first, p.end))
		if err != nil {
			return err
		}
		p.h.Release()
		p.h = again.h
	}
}

// begin starts to fetch what is missing of one piece.
func (k *task) begin(ctx context.Context, t *block.Ticket, e block.Extent) (piece, error) {
	h, err := k.Tier.Acquire(tier.FileOf(t), e)
	if err != nil {
		return piece{}, err
	}
	h.Claim(k.claim) // the file may have been dropped since it was claimed
	p := piece{h: h, length: e.Length}
	p.first, p.end = t.Geometry().PageRange(e)
	for _, m := range h.Missing() {
		p.missing += m.Intersect(e).Length
	}
	if p.missing > 0 {
		if err = k.job.Pay(ctx, p.missing); err == nil {
			_, err = k.Fetcher.Start(ctx, fetch.Pages{Ticket: t, Handle: h, First: p.first, End: p.end, Priority: admit.Load})
		}
		if err != nil {
			h.Release()
			return piece{}, err
		}
	}
	return p, nil
}

// outdateOthers lets the other versions of a file be evicted for the one that a job loads, even
// if they are pinned or claimed. It reports whether there are any.
func (k *task) outdateOthers(t *block.Ticket) (found bool) {
	v, _ := k.Tier.VersionsOf(tier.Place{MountID: t.MountID, Path: t.Path})
	for _, id := range v.IDs {
		if id != t.FileID {
			k.Tier.MarkOutdated(id)
			found = true
		}
	}
	return found
}
