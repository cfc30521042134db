package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"millrace/client"
	"millrace/internal/errs"
)

// directory renames a directory to to, or resumes its move to or into dst.
func (m *mover) directory(ctx context.Context, e *client.Entry, dst, to string) error {
	record := path.Join(e.Path, moveRecord)
	text, err := m.readRecord(ctx, record)
	begun, unclaimed := strings.CutPrefix(text, unclaimedMark)
	switch {
	case err != nil:
		return err
	case begun == dst || begun == to:
		to, err = begun, m.checkApart(e.Path, begun)
	case begun != "":
		return errs.E(errs.Busy, "move", e.Path, fmt.Errorf("its move to %s is not finished", begun)).
			WithHint("move it there to finish that, or remove " + record + " to abandon it")
	default:
		if _, err := m.client.Rename(ctx, e.Path, to, m.rename); !errors.Is(err, errs.CrossStore) {
			if err == nil {
				m.dirs.Add(1)
			}
			return err
		}
		unclaimed, err = true, m.begin(ctx, record, to)
	}
	if err == nil && unclaimed {
		err = m.claim(ctx, e, to, m.rename.NoReplace && begun == "")
	}
	if err != nil {
		return err
	}
	if m.onFileByFile != nil {
		m.onFileByFile(e.Path, to, begun != "")
	}
	a, err := m.contents(ctx, e, to, record)
	if err == nil {
		err = m.finish(ctx, e.Path, to)
	}
	if err != nil {
		return err
	}
	return m.finishDir(ctx, to, a)
}

// begin refuses what a rename would refuse, and records the move.
func (m *mover) begin(ctx context.Context, record, to string) error {
	const op = "move to"
	above, err := m.client.Stat(ctx, path.Dir(to), client.StatOptions{})
	if err = cmp.Or(err, m.checkApart(path.Dir(record), to)); err != nil {
		return err
	}
	switch _, err := m.client.Stat(ctx, to, client.StatOptions{}); {
	case !above.Dir:
		return errs.E(errs.NotDir, op, to, nil)
	case err == nil && m.rename.NoReplace:
		return errs.E(errs.Exists, op, to, nil)
	case err == nil: // which fails for a file, or a directory that is not empty
		if err := ignoreNotFound(m.client.Remove(ctx, to, client.RemoveOptions{Dir: true})); err != nil {
			return errs.Wrap(err, op, to)
		}
	}
	return m.writeRecord(ctx, record, unclaimedMark+to, true)
}

// finish ends a move whose source has only its record left.
func (m *mover) finish(ctx context.Context, from, to string) error {
	record := path.Join(from, moveRecord)
	if err := m.removeRecords(ctx, path.Join(to, moveClaim), record); err != nil {
		return err
	}
	if err := m.removeDir(ctx, from); err != nil { // for example, files were added meanwhile
		return errors.Join(err, m.writeRecord(ctx, record, to, true))
	}
	return nil
}

// makeLike makes a directory like another, and returns the attributes that it gets when it is full.
func (m *mover) makeLike(ctx context.Context, dir *client.Entry, to string, exclusive bool) (client.AttrChange, error) {
	a, err := storedAttr(ctx, m.client, dir)
	if err == nil {
		_, err = m.client.Mkdir(ctx, to, client.MkdirOptions{Parents: !exclusive, Attr: whileFilled(a)})
	}
	return a, err
}

// contents moves all that is in a directory, except for the record. It returns what makeLike does.
func (m *mover) contents(ctx context.Context, dir *client.Entry, to, record string) (client.AttrChange, error) {
	a, err := m.makeLike(ctx, dir, to, false)
	if err != nil {
		return a, err
	}
	return a, m.eachChild(ctx, dir.Path, func(e *client.Entry) error {
		name := path.Join(to, path.Base(e.Path))
		switch {
		case e.Path == record:
			return nil
		case !isTree(e):
			return m.file(ctx, e, name, client.RenameOptions{})
		}
		a, err := m.contents(ctx, e, name, record)
		if err == nil {
			err = m.finishDir(ctx, name, a)
		}
		if err != nil {
			return err
		}
		return m.removeDir(ctx, e.Path)
	})
}
