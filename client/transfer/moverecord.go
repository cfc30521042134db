package transfer

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"millrace/client"
	"millrace/internal/errs"
)

// Two small files are all the state of a directory that is moved file by file. What is left to do
// is what is left in the source.
const (
	// moveRecord is in the source, and holds the new path. Without it a second run would move the rest
	// into the half-made destination, as a subdirectory.
	moveRecord = ".millrace-move"
	// unclaimedMark comes before that path until the move has won its destination.
	unclaimedMark = "unclaimed "
	// moveClaim is in the destination, and holds the old path. It is created exclusively, and keeps the
	// directory from being empty, so no other move or rename takes it.
	moveClaim = ".millrace-move-from"
	// maxMoveRecord is longer than any path, in bytes.
	maxMoveRecord = 16 << 10
	// maxClaims bounds the attempts to win a destination. Each other move spoils one at most.
	maxClaims = 16
)

// claim wins the destination of a recorded move, which must be missing, or unless exclusive may be empty.
// A refusal takes the record back. After any other failure the move can be resumed.
func (m *mover) claim(ctx context.Context, dir *client.Entry, to string, exclusive bool) error {
	record := path.Join(dir.Path, moveRecord)
	var err error
	for range maxClaims {
		if _, err = m.makeLike(ctx, dir, to, exclusive); err != nil {
			break
		}
		// Another move may have removed the empty directory, while the rest have yielded to this one.
		if err = m.occupy(ctx, dir.Path, to); !errors.Is(err, errs.NotFound) {
			break
		}
	}
	if err == nil {
		if err := m.narrow(ctx, dir, to); err != nil {
			return err
		}
		return m.writeRecord(ctx, record, to, false)
	}
	refusals := []errs.Kind{errs.Exists, errs.NotFound, errs.NotDir, errs.ReadOnly, errs.Permission, errs.Invalid}
	if slices.Contains(refusals, errs.KindOf(err)) {
		return cmp.Or(m.removeRecords(context.WithoutCancel(ctx), record), err)
	}
	return err
}

// occupy puts the claim of from into a directory that has nothing else.
func (m *mover) occupy(ctx context.Context, from, to string) error {
	claim := path.Join(to, moveClaim)
	var taken error = errs.E(errs.Exists, "move to", to, errors.New("somebody else has taken this name meanwhile"))
	if err := m.writeRecord(ctx, claim, from, true); errors.Is(err, errs.Exists) {
		if holder, err := m.readRecord(ctx, claim); holder != from {
			return cmp.Or(err, taken)
		}
	} else if err != nil {
		return err
	}
	for e, err := range m.client.List(ctx, to, client.ListOptions{Limit: 2}) {
		if err != nil {
			return err
		} else if e.Path != claim { // as when another move has finished already
			return cmp.Or(m.removeRecords(ctx, claim), taken)
		}
	}
	return nil
}

// narrow closes a destination that is more open than its source, as when the loser of a race has made it.
func (m *mover) narrow(ctx context.Context, dir *client.Entry, to string) error {
	if dir.Attr == nil {
		return nil
	}
	mode := dir.Attr.Mode | 0o700
	made, err := m.client.Stat(ctx, to, client.StatOptions{})
	if err == nil && made.Attr.IsKept() && made.Attr.Mode&0o777&^mode != 0 {
		_, err = m.client.SetAttr(ctx, to, "", client.AttrChange{Mode: &mode})
	}
	return err
}

// readRecord returns the text of a record or a claim; "" if there is none.
func (m *mover) readRecord(ctx context.Context, record string) (string, error) {
	f, err := m.client.Open(ctx, record)
	if err != nil {
		return "", ignoreNotFound(err)
	}
	var text strings.Builder
	err = CopyRange(ctx, &text, f, 0, min(f.Size(), maxMoveRecord))
	return strings.TrimSuffix(text.String(), "\n"), errors.Join(err, f.Close())
}

func (m *mover) writeRecord(ctx context.Context, record, text string, exclusive bool) error {
	w, err := m.client.OpenWriter(ctx, record, client.WriteOptions{Exclusive: exclusive})
	if err != nil {
		return err
	}
	defer w.Abort()
	if _, err := w.Write([]byte(text + "\n")); err != nil {
		return err
	}
	return w.Close()
}

func (m *mover) removeRecords(ctx context.Context, records ...string) error {
	for _, record := range records {
		if err := ignoreNotFound(m.client.Remove(ctx, record, client.RemoveOptions{})); err != nil {
			return err
		}
	}
	return nil
}
