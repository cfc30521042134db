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

const (
	// moveRecord is the name of a file in a directory that is moved file by file. It holds
	// the new path, and is all the state of the move: what is left to do is what is left in
	// the directory. Without it a second run would move the rest into the half-made
	// destination, as a subdirectory.
	moveRecord = ".millrace-move"
	// maxMoveRecord is longer than any path, in bytes.
	maxMoveRecord = 16 << 10
)

// directory renames a directory to to, or resumes its move to or into dst.
func (m *mover) directory(ctx context.Context, e *client.Entry, dst, to string) error {
	record := path.Join(e.Path, moveRecord)
	begun, err := m.readRecord(ctx, record)
	switch {
	case err != nil:
		return err
	case begun == dst || begun == to:
		to = begun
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
		if err := m.begin(ctx, record, to); err != nil {
			return err
		}
	}
	if err := m.checkApart(e.Path, to); err != nil {
		return err
	}
	if m.onFileByFile != nil {
		m.onFileByFile(e.Path, to, begun != "")
	}
	if err := m.contents(ctx, e, to, record); err != nil {
		return err
	}
	if err := ignoreNotFound(m.client.Remove(ctx, record, client.RemoveOptions{})); err != nil {
		return err
	}
	if err := m.removeDir(ctx, e.Path); err != nil { // for example, files were added meanwhile
		return errors.Join(err, m.writeRecord(ctx, record, to))
	}
	return nil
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
	}
	// This fails if the place is read-only, or has a file or a directory that is not empty.
	if err := ignoreNotFound(m.client.Remove(ctx, to, client.RemoveOptions{Dir: true})); err != nil {
		return errs.Wrap(err, op, to)
	}
	return m.writeRecord(ctx, record, to)
}

// contents moves all that is in a directory, except for the record.
func (m *mover) contents(ctx context.Context, dir *client.Entry, to, record string) error {
	o := client.MkdirOptions{Parents: true}
	if dir.Attr != nil {
		o.Attr.Mode = new(dir.Attr.Mode | 0o700) // the owner must be able to fill it
		known := dir.Attr.Known()
		o.Attr.ACL, o.Attr.DefaultACL = known.ACL, known.DefaultACL
	}
	if _, err := m.client.Mkdir(ctx, to, o); err != nil {
		return err
	}
	return m.eachChild(ctx, dir.Path, func(e *client.Entry) error {
		name := path.Join(to, path.Base(e.Path))
		switch {
		case e.Path == record:
			return nil
		case !isTree(e):
			return m.file(ctx, e, name, client.RenameOptions{})
		}
		if err := m.contents(ctx, e, name, record); err != nil {
			return err
		}
		return m.removeDir(ctx, e.Path)
	})
}

// readRecord returns where a directory is being moved to; "" if it is not.
func (m *mover) readRecord(ctx context.Context, record string) (string, error) {
	f, err := m.client.Open(ctx, record)
	if err != nil {
		return "", ignoreNotFound(err)
	}
	var text strings.Builder
	err = CopyRange(ctx, &text, f, 0, min(f.Size(), maxMoveRecord))
	return strings.TrimSuffix(text.String(), "\n"), errors.Join(err, f.Close())
}

func (m *mover) writeRecord(ctx context.Context, record, to string) error {
	w, err := m.client.OpenWriter(ctx, record, client.WriteOptions{Exclusive: true})
	if err != nil {
		return err
	}
	defer w.Abort()
	if _, err := w.Write([]byte(to + "\n")); err != nil {
		return err
	}
	return w.Close()
}
