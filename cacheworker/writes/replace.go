package writes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/durable"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

// maxRaces bounds how often a commit loses against other writers, and maxUploads how often
// it sends all parts.
const (
	maxRaces   = 256
	maxUploads = 4
)

var errReplaced = errs.E(errs.Stale, "", "", errors.New("somebody else has replaced or removed the file, so this change was not stored")).
	WithHint("open the file again and repeat the change")

// replacement makes the content of a draft the file. Unless the commit is strict, it does so in
// place of whatever is there. An append is repeated on the version that won against it.
type replacement struct {
	d    *draft
	s    store
	r    request  // its base is that of c
	c    *content // nil if it is lost
	lost error

	over      string // the version to replace
	uncertain bool   // an earlier attempt may have been made
	uploads   int    // that were lost
	info      ufs.Info
}

func (x *replacement) run(ctx context.Context) error {
	pauses := wait.Doubling(time.Millisecond, time.Second/4, 1)
	for range maxRaces {
		failed := x.d.retry(ctx, x.r, func() error { return x.attempt(ctx) })
		if !errors.Is(failed, ufs.ErrUploadLost) && !errors.Is(failed, errs.Stale) && !errors.Is(failed, errs.NotFound) {
			return failed
		}
		if err := wait.For(ctx, pauses.NextBackOff()); err != nil {
			return err
		}
		var ours bool
		err := x.d.retry(ctx, x.r, func() (err error) {
			ours, err = x.stat(ctx)
			return err
		})
		if err != nil || ours {
			return err
		}
		if err := x.adapt(ctx, failed); err != nil {
			return err
		}
	}
	return errs.E(errs.Unavailable, "", "", fmt.Errorf("the under-store has said %d times in a row that the file has just changed", maxRaces))
}

// attempt stores the content, on the condition that the file has the version over.
func (x *replacement) attempt(ctx context.Context) (err error) {
	if x.uncertain {
		if ours, err := x.stat(ctx); ours || err != nil {
			return err
		}
	}
	d, c := x.d, x.c
	switch {
	case x.lost != nil:
		return x.lost
	case x.s.parts != nil && c.size >= sender.SmallPart && !d.singlePut(x.r):
		x.info, err = d.parts.complete(ctx, x.s, x.r, c, x.over)
	default:
		d.parts.stop() // of a file that was longer; a part that is cut off could outlast the abort
		v := x.r.version()
		v.Appends = x.r.GetAppend() && string(x.r.GetTag()) == x.over && c.appends(x.r.GetBaseLength())
		err = d.inTurn(ctx, x.s, c.size, sender.WholeFile, func() (err error) {
			x.info, err = x.s.Put(ctx, v, x.over, d.body(ctx, x.r, c, block.Extent{Length: c.size}), c.size)
			return err
		})
	}
	cutOff := err != nil && ctx.Err() != nil // the request may arrive all the same
	x.uncertain = x.uncertain || cutOff || errors.Is(err, ufs.ErrUnconfirmed) || errors.Is(err, ufs.ErrOvertaken)
	return err
}

// stat sets info to what is at the path, and reports whether this draft wrote it.
func (x *replacement) stat(ctx context.Context) (ours bool, err error) {
	var by string
	if x.info, by, err = x.s.Current(ctx, x.r.to.Path); errors.Is(err, errs.NotFound) {
		x.info, by, err = ufs.Info{Tag: ufs.Absent}, "", nil
	}
	if ours = by == x.r.GetId(); err == nil && !ours && x.uncertain && x.info.Tag != x.over {
		err = ufs.ErrOvertaken
	}
	return ours, err
}

// adapt prepares the next attempt after a failed one and a stat, or says why there is none.
func (x *replacement) adapt(ctx context.Context, failed error) error {
	uploadLost, changed := errors.Is(failed, ufs.ErrUploadLost), x.info.Tag != x.over
	switch {
	case !x.r.GetCommit().GetStrict(), uploadLost && !changed:
	case !x.r.GetAppend() || !x.c.appends(x.r.GetBaseLength()):
		return errReplaced
	case x.info.Tag == ufs.Absent && !x.c.creates:
		return errReplaced // an append does not bring a file back
	case changed && x.d.hasFreed():
		return fmt.Errorf("somebody else has replaced the file: %w", durable.ErrFreed)
	case changed:
		x.d.parts.abort(ctx)
		x.c = x.c.appendedTo(x.info.Size, x.r.GetBaseLength())
		x.r.DraftRequest = proto.CloneOf(x.r.DraftRequest)
		x.r.Tag, x.r.BaseLength = []byte(x.info.Tag), x.info.Size
	}
	if uploadLost {
		if x.uploads++; x.uploads == maxUploads {
			return failed
		}
		x.d.parts.abort(ctx)
	}
	x.over = x.info.Tag
	return nil
}
