package local

import (
	"context"
	"path"

	"millrace/client"
	"millrace/client/transfer"
	"millrace/internal/access"
	"millrace/internal/errs"
)

// mover is implemented by the Client from ClientOf.
type mover interface {
	move(ctx context.Context, from, to string, o transfer.MoveOptions) error
}

var _ mover = sdk{}

func (s sdk) move(ctx context.Context, from, to string, o transfer.MoveOptions) error {
	if !o.Exact { // Move would give from the name to, which was not authorized
		if dir, err := s.Stat(ctx, to, client.StatOptions{}); err != nil {
			return err
		} else if !dir.Dir {
			return errs.E(errs.NotDir, "move into", to, nil)
		}
		to += "/"
	}
	_, err := transfer.Move(ctx, s.Client, []string{from}, to, o)
	return err
}

// move does what `millrace mv` does, for as long as the client stays connected.
func (t *task) move() error {
	from, err := t.q.path.clean()
	if err != nil {
		return err
	}
	to, err := t.q.to.clean()
	if err != nil {
		return err
	}
	change := access.Change{Op: access.Rename, Path: from, To: to}
	if t.q.into {
		change.To = path.Join(to, path.Base(from))
	}
	if err := t.authorize(change); err != nil {
		return err
	}
	m, ok := t.c.s.changer.(mover)
	if !ok {
		_, err := t.c.s.changer.Rename(t.asCaller(), from, change.To, client.RenameOptions{})
		return t.done(err)
	}
	return t.done(m.move(t.asCaller(), from, to, transfer.MoveOptions{
		Exact: !t.q.into,
		CheckLink: func(root, link, target string) error {
			return t.authorize(access.Change{Op: access.Symlink, Path: link, To: target, Root: root})
		},
	}))
}
