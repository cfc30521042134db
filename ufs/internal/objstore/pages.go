package objstore

import (
	"context"
	"errors"

	"millrace/internal/errs"
)

// pages are the pages of a listing, in order, at most one of them fetched ahead.
// Used by one goroutine.
type pages struct {
	store   *Store
	query   Query
	tree    *treeOrder // nil: the server lists in byte order
	folders folders
	more    bool                   // there is a page behind those that came
	ahead   *Page                  // came, and is the next; nil: none
	fetch   func() <-chan pageDone // starts the request of query
	pending <-chan pageDone        // the page under way; nil: none
}

// pageDone is a page, or why there is none.
type pageDone struct {
	page *Page
	err  error
}

// begin makes the pages ready. The function that it returns ends the request
// that may be under way and waits for that.
func (p *pages) begin(ctx context.Context) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	p.fetch = func() <-chan pageDone {
		q := p.query
		done := make(chan pageDone, 1)
		go func() {
			page, err := p.store.bucket.List(ctx, q)
			if err == nil {
				err = p.store.readLinks(ctx, page.Objects)
			}
			done <- pageDone{page: page, err: err}
		}()
		return done
	}
	return func() {
		cancel()
		if p.pending != nil {
			<-p.pending
		}
	}
}

// prefetch asks for the next page, if there is one and nobody has yet.
func (p *pages) prefetch() {
	if p.pending == nil && p.ahead == nil && p.more {
		p.pending = p.fetch()
	}
}

// next returns the next page, nil at the end.
func (p *pages) next() (*Page, error) {
	next, err := p.peek()
	p.ahead = nil
	return next, err
}

// peek returns the page that next will return.
func (p *pages) peek() (*Page, error) {
	if p.ahead != nil || (p.pending == nil && !p.more) {
		return p.ahead, nil
	}
	p.prefetch()
	done := <-p.pending
	p.pending = nil
	if done.err != nil {
		return nil, done.err
	}
	p.folders.place(done.page)
	if p.tree != nil {
		p.tree.sort(done.page)
	}
	if p.more = done.page.More; p.more {
		if !done.page.continues(&p.query) {
			// What the page holds may be true, but the listing is not whole.
			return nil, errs.E(errs.Unavailable, "", "", errors.New("the server says that there is more, but not where"))
		}
		p.query.Most = p.store.cfg.PageSize // a caller that needs a second page may want many
	}
	p.ahead = done.page
	return p.ahead, nil
}
