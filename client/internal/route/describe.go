package route

import (
	"context"
	"errors"
	"time"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/internal/retry"
)

// firstDescribeTimeout is how long an owner may take before the next one is asked. It doubles with
// each round, since it may be the under-store that is slow.
const firstDescribeTimeout = 500 * time.Millisecond

type describeFunc func(ctx context.Context, t *block.Ticket, q objmeta.Query, buf []byte) (objmeta.Metadata, error)

// Describe asks for the metadata of the version, and keeps trying until the given time. It asks
// the owners of the block that was read last, which got it with the bytes; a replica did not. The
// age of q counts from asked.
func (f *Reader) Describe(ctx context.Context, until time.Time, q objmeta.Query, asked time.Time) (objmeta.Metadata, error) {
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	key := block.Key{File: f.id}
	if last := f.choice.Load(); last != nil {
		key.Index = last.index
	}
	var backoff retry.Backoff
	var last error
	for timeout := firstDescribeTimeout; ; timeout = min(2*timeout, f.router.cfg.ReadTimeout) {
		t, err := f.validTicket(ctx)
		if err != nil {
			return "", err
		}
		m, news, err := f.router.members.wait(ctx)
		if err != nil {
			return "", err
		}
		owners := m.owners(key, f.size, f.router.cfg.Owners, f.router.workers.tripped, false)
		switch len(owners) {
		case 0:
			last = errs.E(errs.Unavailable, "", "", errors.New("no worker is registered"))
		case 1:
			timeout = f.router.cfg.ReadTimeout
		}
		for i := range owners {
			q.Age = time.Since(asked)
			found, err := f.router.describeAt(ctx, timeout, &owners[i], t, q)
			switch {
			case ctx.Err() != nil && err != nil:
				return "", spent(ctx, last)
			case err == nil || !Retryable(err):
				return found, err
			}
			last = errs.Wrap(err, "from worker", string(owners[i].id))
		}
		if !backoff.Wait(ctx, news) {
			return "", spent(ctx, last)
		}
	}
}

func (r *Router) describeAt(ctx context.Context, timeout time.Duration, m *member, t *block.Ticket, q objmeta.Query) (found objmeta.Metadata, _ error) {
	x, err := r.workers.get(m)
	if err != nil {
		return "", err
	}
	buf, ok := r.metadataBuffers.Get().(*[objmeta.MaxSize]byte)
	if !ok {
		buf = new([objmeta.MaxSize]byte)
	}
	defer r.metadataBuffers.Put(buf)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err = r.workers.tokens.withRenewal(ctx, func() error {
		c, err := x.nextSlot().get(ctx, r.workers, m)
		if err == nil {
			found, err = c.describe(ctx, t, q, buf[:])
		}
		return err
	})
	x.record(ctx, err)
	return found, err
}
