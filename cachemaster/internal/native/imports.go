package native

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/cachemaster/internal/attrindex"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/ufs"
)

const (
	// importTime is for how long one call of an import begins requests, of which it runs importRequests at a time.
	importTime     = 5 * time.Second
	importRequests = 64
)

// ImportAttributes implements api.PendingServiceServer.
func (s *Server) ImportAttributes(ctx context.Context, r *api.ImportAttributesRequest) (*api.ImportAttributesReply, error) {
	p := string(r.GetPath())
	if err := cmp.Or(namespace.CheckPath(p), s.Raft.Confirm(ctx)); err != nil {
		return nil, err
	}
	at, _ := s.Namespace.PlaceOf(p)
	x := s.Namespace.Index(at.Mount)
	if x == nil || !ufs.Writable(at.Mount.Options) {
		return nil, errs.Errorf(errs.Invalid, "it is in no bucket whose attribute index may be written").
			WithHint("that needs the option write=back, or write=through and index=on")
	}
	var imported atomic.Int64
	reply, began := &api.ImportAttributesReply{}, time.Now()
	requests, failed := errgroup.WithContext(ctx)
	requests.SetLimit(importRequests)
	for f, err := range s.Namespace.Files(failed, p, namespace.Part{After: string(r.GetAfter())}, func(ufs.LeftOut) {}) {
		if err != nil {
			return nil, cmp.Or(requests.Wait(), err)
		} else if f.Mount.ID == at.Mount.ID && f.Info.Attr == nil {
			reply.Objects++
			requests.Go(func() error { return importObject(failed, x, f.Info, &imported) })
		}
		if time.Since(began) > importTime {
			reply.Cursor = []byte(f.Path)
			break
		}
	}
	if err := cmp.Or(requests.Wait(), x.Save(ctx)); err != nil {
		return nil, &namespace.UFSError{Err: err}
	}
	reply.Imported = imported.Load()
	s.Invalidations.Written(nil, []string{p})
	return reply, s.Invalidations.AwaitHolders(ctx, "", nil, []string{p})
}

func importObject(ctx context.Context, x *attrindex.Index, object ufs.Info, imported *atomic.Int64) error {
	line, err := x.Import(ctx, object)
	if line != nil {
		imported.Add(1)
	} else if errors.Is(err, errs.NotFound) || errors.Is(err, errs.Stale) { // since it was listed
		return nil
	}
	return err
}
