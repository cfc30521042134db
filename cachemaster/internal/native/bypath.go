package native

import (
	"context"

	"millrace/api"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/nspath"
)

// Copy jobs make by path what others make only through a mount. They have authorized it.

// Make makes an inode of any type in a native under-store. It sets made.At.
func (s *Service) Make(ctx context.Context, at namespace.Place, made *api.TreeMake) error {
	if err := s.markLink(ctx, at.Mount, absolute(at.Mount, at.Path), made); err != nil {
		return err
	}
	return s.applyAt(ctx, at, &api.TreeOp{Change: &api.TreeOp_Make{Make: made}}, func(t *tree.Tx) (err error) {
		made.At, err = nameOf(t, at.Mount.ID, at.Path)
		return err
	})
}

// Link gives the file at a path of the same native under-store another name.
func (s *Service) Link(ctx context.Context, at namespace.Place, existing string) error {
	link := &api.TreeLink{}
	below, _ := nspath.Rel(existing, string(at.Mount.Path))
	return s.applyAt(ctx, at, &api.TreeOp{Change: &api.TreeOp_Link{Link: link}}, func(t *tree.Tx) error {
		n, err := t.Resolve(at.Mount.ID, below, false)
		if link.Inode = n.ID; err == nil {
			link.At, err = nameOf(t, at.Mount.ID, at.Path)
		}
		return err
	})
}

func (s *Service) applyAt(ctx context.Context, at namespace.Place, op *api.TreeOp, resolve func(*tree.Tx) error) error {
	m, err := s.writableMount(at.Mount.ID)
	if err == nil {
		err = s.prepare(ctx, resolve)
	}
	if err != nil {
		return err
	}
	result, err := s.apply(ctx, m, op)
	if err == nil {
		s.announce(m, inodeOf(result), absolute(m, at.Path))
	}
	return err
}
