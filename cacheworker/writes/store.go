package writes

import (
	"context"
	"errors"
	"sync"

	"millrace/api/wire"
	"millrace/cacheworker/internal/admit"
	"millrace/internal/errs"
	"millrace/ufs"
)

// uploadsPerStore bounds the requests with bytes that are under way to one under-store.
const uploadsPerStore = 256

// The priorities of uploads. Parts, of which one writer may have any number, keep to the
// under-store's window, as read-ahead does.
const (
	wholeFile  = admit.Read
	partOfFile = admit.ReadAhead
)

// store is an under-store that can be written.
type store struct {
	ufs.Writer

	parts  ufs.Uploader  // nil if it takes whole files only
	server ufs.Forwarder // nil unless it is S3
	share  *admit.Share
}

func (s *Service) withStore(ctx context.Context, mount uint64, use func(store) error) error {
	opened, release, err := s.host.Store(ctx, mount)
	if err != nil {
		return err
	}
	defer release()
	w, ok := ufs.As[ufs.Writer](opened)
	if !ok {
		return errs.E(errs.ReadOnly, "", "", errors.New("this kind of under-store cannot be written"))
	}
	parts, _ := ufs.As[ufs.Uploader](opened)
	server, _ := ufs.As[ufs.Forwarder](opened)
	return use(store{w, parts, server, s.shareOf(mount)})
}

// shareOf returns the uploads to a mount's under-store.
func (s *Service) shareOf(mount uint64) *admit.Share {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.shares[mount] == nil {
		s.shares[mount] = &admit.Share{}
	}
	return s.shares[mount]
}

// Throttled says that a mount's under-store has asked for fewer requests.
func (s *Service) Throttled(mount uint64) { s.shareOf(mount).Window.Throttled() }

// inTurn calls send when the under-store may take one more upload, of n bytes.
func (d *draft) inTurn(ctx context.Context, s store, n int64, p admit.Priority, send func() error) error {
	d.queued.Add(1)
	permit, err := d.s.uploads.Acquire(ctx, s.share, n, admit.NewSharedPriority(p))
	if err == nil {
		leave := sync.OnceFunc(permit.Release)
		defer leave()
		defer context.AfterFunc(ctx, leave)() // send may hang for good
	}
	d.stalls.in(d.s.stall)
	d.queued.Add(-1)
	if err := errors.Join(d.goOn(), ctx.Err()); err != nil {
		return err
	}
	d.inFlight.Add(1)
	defer d.inFlight.Add(-1)
	if err = send(); err == nil && p == partOfFile {
		permit.Succeeded()
	}
	return err
}

// version returns what the under-store is told of the new version.
func (r request) version() ufs.Draft {
	v := ufs.Draft{
		Path: r.to.Path, ID: r.GetId(), Attr: wire.ToChange(r.GetCommit().GetAttr()),
		Headers: make(map[string]string), Amends: r.GetBaseLength() > 0 || r.GetAppend() && len(r.GetTag()) > 0,
	}
	for name, value := range r.GetHeaders() {
		v.Headers[name] = string(value)
	}
	return v
}
