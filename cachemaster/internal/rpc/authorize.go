package rpc

import (
	"cmp"
	"context"
	"errors"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
)

// Workers know no modes, and ask the leader.

// AuthorizeTicket implements api.NamespaceServiceServer.
func (s *namespaceService) AuthorizeTicket(ctx context.Context, r *api.AuthorizeTicketRequest) (*api.AuthorizeTicketReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	t, err := block.ParseTicket(r.GetTicket())
	if err != nil {
		return nil, errs.E(errs.Invalid, "", "", err)
	}
	m, bound := s.Raft.State().MountByID(t.MountID)
	if !bound {
		return nil, errs.Errorf(errs.Stale, "the under-store is not bound any more")
	}
	reply := &api.AuthorizeTicketReply{Key: s.Modes.Key(m)}
	c := s.Modes.For(modes.Resume(ctx, r.GetAccount()))
	if c == nil || t.IsSignedBy(reply.GetKey()) {
		return reply, nil
	}
	return reply, s.wouldIssue(ctx, c, namespace.Absolute(string(m.Path), t.Path), t.FileID)
}

// wouldIssue refuses a version for which an account would get no ticket now.
func (s *namespaceService) wouldIssue(ctx context.Context, c *modes.Checker, p string, id block.FileID) error {
	if err := c.Read(ctx, p); err != nil {
		return err
	}
	f, err := s.Namespace.Stat(ctx, p, false)
	if errors.Is(err, errs.NotFound) || err == nil && s.Namespace.Ticket(&f).FileID != id {
		return errs.Errorf(errs.Stale, "the file was changed or removed")
	} else if err != nil {
		return err
	}
	v, err := c.File(ctx, &f)
	return cmp.Or(err, v.Denied)
}

// AuthorizeDraft implements api.WriteServiceServer.
func (s *writeService) AuthorizeDraft(ctx context.Context, r *api.AuthorizeDraftRequest) (*api.AuthorizeDraftReply, error) {
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	ctx = modes.Resume(ctx, r.GetAccount())
	c, p := s.Modes.For(ctx), string(r.GetPath())
	if r.GetHasBase() {
		if err := c.Read(ctx, p); err != nil {
			return nil, err
		}
	}
	a, err := c.Commit(ctx, p, wire.ToChange(r.GetAttr()))
	return &api.AuthorizeDraftReply{Attr: wire.FromChange(a)}, err
}
