package document

import (
	"context"
	"encoding/base64"
	"errors"
	"slices"

	"millrace/client"
	"millrace/internal/errs"
)

// Pending is a change that an under-store with write=back does not have yet, or a conflict.
type Pending struct {
	client.PendingChange

	PathBase64    string `json:"path_base64,omitempty"`
	SavedAsBase64 string `json:"saved_as_base64,omitempty"`
}

// PendingOf returns the document of a change.
func PendingOf(c client.PendingChange) Pending {
	return Pending{c, RawPath(c.Path), RawPath(c.SavedAs)}
}

// Flush says how a flush has ended.
type Flush struct {
	Path       string `json:"path"`
	PathBase64 string `json:"path_base64,omitempty"`
	// Flushed says that the under-store has all that was committed before the flush.
	Flushed bool `json:"flushed"`
	// Failed are refused, held or conflicts: the first 100.
	Failed     []Pending `json:"failed"`
	MoreFailed bool      `json:"more_failed"` // there are more than Failed names
	// Waiting is what was pending when the wait was given up.
	Waiting *client.FlushProgress `json:"waiting,omitempty"`
}

// FlushOf returns the document of a flush that has ended with err, after last was its progress.
func FlushOf(path string, last client.FlushProgress, err error) Flush {
	f := Flush{Path: path, PathBase64: RawPath(path), Flushed: err == nil, Failed: []Pending{}}
	if failure, ok := errors.AsType[*client.FlushError](err); ok {
		for _, c := range failure.Failed {
			f.Failed = append(f.Failed, PendingOf(c))
		}
		f.MoreFailed = failure.More
	} else if err != nil && last.Changes > 0 {
		f.Waiting = &last
	}
	return f
}

// pendingPage is how many changes a document has, about.
const pendingPage = 1000

// PendingClient is the part of the SDK that is about pending changes.
type PendingClient interface {
	Flush(ctx context.Context, path string, o client.FlushOptions) error
	PendingPage(ctx context.Context, path string, after []byte) ([]client.PendingChange, []byte, error)
	DiscardPending(ctx context.Context, path string, o client.DiscardOptions) (int64, error)
}

// PendingPage is a part of the pending changes and conflicts at and below a path.
type PendingPage struct {
	Changes []Pending `json:"changes"`
	Next    string    `json:"next,omitempty" jsonschema:"The parameter after for the next page. The last page has none."`
}

// ListPending returns the page that follows the one whose Next is after; with failed, only the
// changes that are refused, held or conflicts.
func ListPending(ctx context.Context, c PendingClient, path, after string, failed bool) (PendingPage, error) {
	page := PendingPage{Changes: []Pending{}}
	cursor, err := base64.RawURLEncoding.DecodeString(after)
	if err != nil {
		return page, errs.Errorf(errs.Invalid, "after must be the field next of the page before")
	}
	for {
		var changes []client.PendingChange
		if changes, cursor, err = c.PendingPage(ctx, path, cursor); err != nil {
			return page, err
		}
		for _, change := range changes {
			if !failed || slices.Contains([]string{client.PendingRefused, client.PendingHeld, client.PendingConflict}, change.State) {
				page.Changes = append(page.Changes, PendingOf(change))
			}
		}
		if len(cursor) == 0 || len(page.Changes) >= pendingPage {
			page.Next = base64.RawURLEncoding.EncodeToString(cursor)
			return page, nil
		}
	}
}

// Discarded is what a discard has given up.
type Discarded struct {
	Count   int64     `json:"count"`
	Changes []Pending `json:"changes" jsonschema:"The first 1000."`
}

// Discard gives up the refused changes at and below a path, or all, and forgets conflicts.
func Discard(ctx context.Context, c PendingClient, path string, all bool) (d Discarded, err error) {
	d.Changes = []Pending{}
	d.Count, err = c.DiscardPending(ctx, path, client.DiscardOptions{All: all, Discarded: func(change client.PendingChange) {
		if len(d.Changes) < pendingPage {
			d.Changes = append(d.Changes, PendingOf(change))
		}
	}})
	return d, err
}
