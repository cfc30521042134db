package writes

import (
	"context"
	"errors"
	"sync"

	"millrace/api/wire"
	"millrace/internal/errs"
	"millrace/ufs"
)

// uploadsPerStore bounds the requests with bytes that are under way to one under-store.
const uploadsPerStore = 64

// store is an under-store that can be written.
type store struct {
	ufs.Writer

	parts ufs.Uploader // nil if it takes whole files only
	turns chan struct{}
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
	s.mu.Lock()
	if s.turns[mount] == nil {
		s.turns[mount] = make(chan struct{}, uploadsPerStore)
	}
	turns := s.turns[mount]
	s.mu.Unlock()
	return use(store{w, parts, turns})
}

// inTurn calls send when the under-store may take one more upload.
func (d *draft) inTurn(ctx context.Context, s store, send func() error) error {
	d.queued.Add(1)
	select {
	case s.turns <- struct{}{}:
		leave := sync.OnceFunc(func() { <-s.turns })
		defer leave()
		defer context.AfterFunc(ctx, leave)() // send may hang for good
	case <-ctx.Done():
	}
	d.stalls.in(d.s.stall)
	d.queued.Add(-1)
	if err := errors.Join(d.goOn(), ctx.Err()); err != nil {
		return err
	}
	return send()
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
