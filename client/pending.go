package client

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/text"
)

// The values of PendingChange.State.
const (
	PendingWaiting   = "waiting"
	PendingOpen      = "open" // its writer has not closed it
	PendingUploading = "uploading"
	PendingHeld      = "held"    // it must follow a change that was refused
	PendingRefused   = "refused" // by the under-store
	// PendingConflict says that somebody else has written the object. Theirs stays, and ours is at SavedAs.
	PendingConflict = "conflict"
)

// PendingChange is a change that an under-store with write=back does not have yet, or a conflict.
type PendingChange struct {
	Path    string    `json:"path"`
	State   string    `json:"state"` // "waiting", "open", "uploading", "held", "refused" or "conflict"
	Dir     bool      `json:"dir"`
	Delete  bool      `json:"delete"` // the object is to be removed
	Size    int64     `json:"size"`
	Since   time.Time `json:"since"`              // when the change was made
	Reason  string    `json:"reason,omitempty"`   // for people
	SavedAs string    `json:"saved_as,omitempty"` // of a conflict, where the cluster's version is kept
}

func pendingChangesOf(keys []*api.PendingKey) []PendingChange {
	all := make([]PendingChange, 0, len(keys))
	for _, k := range keys {
		all = append(all, PendingChange{
			Path: string(k.GetPath()), State: lowered(k.GetState(), "STATE_"),
			Dir: k.GetDir(), Delete: k.GetDelete(), Size: k.GetSize(), Since: time.UnixMilli(k.GetSinceMs()).UTC(),
			Reason: string(k.GetReason()), SavedAs: string(k.GetSavedAs()),
		})
	}
	return all
}

// FlushOptions say how Flush works.
type FlushOptions struct {
	// Progress, if not nil, is called about once a second while Flush waits.
	Progress func(FlushProgress)
	// Mark continues an earlier flush of the path, and so leaves out what was committed since that began.
	Mark uint64
	// Resume ends the suspension of uploads that follows a restore or recovery of the masters, in
	// all under-stores of the path. It is for administrators.
	Resume bool
}

// FlushProgress is what is pending in the under-stores of a flushed path. It also counts changes
// beside the path, and later ones, for which the flush does not wait.
type FlushProgress struct {
	Changes int64  `json:"changes"`
	Bytes   int64  `json:"bytes"`
	Cause   string `json:"cause,omitempty"` // why uploads fail at present
	Mark    uint64 `json:"-"`               // for FlushOptions
	// Idle is for how long no upload has made progress, as when the under-store accepts connections and does not answer.
	Idle time.Duration `json:"-"`
}

// String says how much is pending, and why.
func (p FlushProgress) String() string {
	s := fmt.Sprintf("%s (%s) pending", text.Plural(p.Changes, "change", "changes"), text.Size(p.Bytes))
	if p.Cause != "" {
		s += "; uploads fail: " + p.Cause
	}
	return s
}

// FlushError says which changes a flush could not bring to their names in the under-store. All
// others have arrived. It is ErrPermission if one was refused, and otherwise ErrStale.
type FlushError struct {
	// Failed are refused, held or conflicts: the first 100. More says that there are others.
	Failed []PendingChange
	More   bool
}

// Error names the first few changes.
func (e *FlushError) Error() string {
	const most = 3
	var parts []string
	for _, c := range e.Failed[:min(len(e.Failed), most)] {
		part := text.Printable(c.Path) + " is " + c.State
		if c.State == PendingConflict {
			part = text.Printable(c.Path) + " was changed by somebody else"
		}
		if c.SavedAs != "" {
			part += ", and our version is at " + text.Printable(c.SavedAs)
		} else if c.Reason != "" {
			part += ": " + c.Reason
		}
		parts = append(parts, part)
	}
	if rest := len(e.Failed) - len(parts); len(parts) == 0 {
		return "changes are refused or in conflict: flush a narrower path to see which"
	} else if e.More {
		parts = append(parts, fmt.Sprintf("and over %d more", rest))
	} else if rest > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", rest))
	}
	return strings.Join(parts, "; ")
}

// Unwrap returns the error's kind.
func (e *FlushError) Unwrap() error {
	if len(e.Failed) == 0 || slices.ContainsFunc(e.Failed, func(c PendingChange) bool { return c.State != PendingConflict }) {
		return errs.Permission
	}
	return errs.Stale
}

// Flush returns when the under-stores have all that was committed at and below a path before the
// call. It starts these uploads at once, also those that were refused earlier. Refusals and
// conflicts are a *FlushError, for errors.As. While an under-store is away, Flush waits until ctx
// ends; the uploads go on without it. Where nothing has write=back, it returns at once. A path that does
// not exist is ErrNotFound, unless it was removed lately.
func (c *Client) Flush(ctx context.Context, p string, o FlushOptions) error {
	const op = "flush"
	p, err := clean(op, p)
	if err != nil {
		return err
	}
	for left := (FlushProgress{Mark: o.Mark}); ; {
		reply := &api.FlushReply{Done: true}
		err := c.callPending(ctx, op, p, func(ctx context.Context, s api.PendingServiceClient) error {
			return keepReply(&reply)(s.Flush(ctx, &api.FlushRequest{Path: []byte(p), Mark: left.Mark, Resume: o.Resume}))
		})
		switch {
		case err != nil && ctx.Err() != nil && left.Changes > 0:
			kind := errs.KindOf(ctx.Err())
			return errs.E(kind, op, p, fmt.Errorf("%w with %v", kind, left)).WithHint("the cluster keeps them, and keeps uploading")
		case err != nil:
			return err
		case len(reply.GetFailed()) > 0 || reply.GetMoreFailed():
			return errs.Wrap(&FlushError{Failed: pendingChangesOf(reply.GetFailed()), More: reply.GetMoreFailed()}, op, p)
		case reply.GetDone():
			return nil
		}
		o.Resume = false
		left = FlushProgress{Changes: reply.GetKeys(), Bytes: reply.GetBytes(), Cause: reply.GetCause(), Mark: reply.GetMark()}
		left.Idle = time.Duration(reply.GetIdleMs()) * time.Millisecond
		if o.Progress != nil {
			o.Progress(left)
		}
	}
}

// Pending yields the pending changes and the conflicts at and below a path. It ends with the
// first error.
func (c *Client) Pending(ctx context.Context, p string) iter.Seq2[PendingChange, error] {
	return func(yield func(PendingChange, error) bool) {
		for cursor := []byte(nil); ; {
			changes, next, err := c.PendingPage(ctx, p, cursor)
			if err != nil {
				yield(PendingChange{}, err)
				return
			}
			for _, change := range changes {
				if !yield(change, nil) {
					return
				}
			}
			if cursor = next; len(cursor) == 0 {
				return
			}
		}
	}
}

// PendingPage is a part of Pending, for servers that hand out pages. after is empty, or the next
// of the page before. Only the last page has no next; any may have no changes.
func (c *Client) PendingPage(ctx context.Context, p string, after []byte) (_ []PendingChange, next []byte, err error) {
	const op = "list pending changes of"
	if p, err = clean(op, p); err != nil {
		return nil, nil, err
	}
	var reply *api.ListPendingReply
	err = c.callPending(ctx, op, p, func(ctx context.Context, s api.PendingServiceClient) error {
		return keepReply(&reply)(s.ListPending(ctx, &api.ListPendingRequest{Path: []byte(p), After: after}))
	})
	return pendingChangesOf(reply.GetKeys()), reply.GetCursor(), err
}

// DiscardOptions say what DiscardPending gives up.
type DiscardOptions struct {
	// All also gives up the changes that were not refused.
	All bool
	// Discarded, if not nil, is called with each change that was given up, and each conflict that
	// was forgotten. It misses those of a reply that is lost.
	Discarded func(PendingChange)
}

// DiscardPending gives up the changes at and below a path that the under-store has refused: their
// data is lost, and their paths show what the under-store has. It also forgets conflicts, whose
// saved files stay. It returns how many there were, also with an error.
func (c *Client) DiscardPending(ctx context.Context, p string, o DiscardOptions) (n int64, _ error) {
	const op = "discard pending changes of"
	p, err := clean(op, p)
	if err != nil {
		return 0, err
	}
	defer c.entries.invalidateTrees(p)
	for {
		reply := &api.DiscardPendingReply{Done: true}
		err := c.callPending(ctx, op, p, func(ctx context.Context, s api.PendingServiceClient) error {
			return keepReply(&reply)(s.DiscardPending(ctx, &api.DiscardPendingRequest{Path: []byte(p), All: o.All}))
		})
		for _, change := range pendingChangesOf(reply.GetDiscarded()) {
			if n++; o.Discarded != nil {
				o.Discarded(change)
			}
		}
		if err != nil || reply.GetDone() {
			return n, err
		}
	}
}

// Imported is what ImportAttributes has done.
type Imported struct {
	Objects  int64 `json:"objects"`  // whose metadata was read
	Imported int64 `json:"imported"` // those that had attributes
}

// ImportAttributes reads the links, modes, owners and times in the metadata of the objects below a
// directory, and adds them to the bucket's attribute index. That takes a request for each object.
func (c *Client) ImportAttributes(ctx context.Context, p string) (sum Imported, _ error) {
	const op = "import the attributes of"
	p, err := clean(op, p)
	if err != nil {
		return sum, err
	}
	defer c.entries.invalidateTrees(p)
	for r := (&api.ImportAttributesRequest{Path: []byte(p)}); ; {
		var reply *api.ImportAttributesReply
		err := c.masters.Call(ctx, op, p, func(ctx context.Context, cc *grpc.ClientConn) (err error) {
			reply, err = api.NewPendingServiceClient(cc).ImportAttributes(ctx, r)
			return err
		})
		sum = Imported{sum.Objects + reply.GetObjects(), sum.Imported + reply.GetImported()}
		if r.After = reply.GetCursor(); len(r.GetAfter()) == 0 {
			return sum, err
		}
	}
}

// callPending calls the leader's PendingService.
func (c *Client) callPending(ctx context.Context, op, p string, f func(context.Context, api.PendingServiceClient) error) error {
	return c.masters.Call(ctx, op, p, func(ctx context.Context, cc *grpc.ClientConn) error {
		return f(ctx, api.NewPendingServiceClient(cc))
	})
}

// keepReply returns a function that stores the reply of a call that has succeeded.
func keepReply[T any](to *T) func(T, error) error {
	return func(reply T, err error) error {
		if err == nil {
			*to = reply
		}
		return err
	}
}
