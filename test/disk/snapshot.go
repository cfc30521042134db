package disk

import (
	"context"
	"errors"
)

// Snapshot copies the disk to a file at one instant, as a volume snapshot does. Programs may go on using it.
func (m *Image) Snapshot(ctx context.Context, file string) error {
	if err := m.Hang(ctx); err != nil {
		return err
	}
	return errors.Join(copyImage(ctx, m.file, file), m.Resume())
}

// Rollback replaces the disk by a snapshot, which may be that of another disk. It waits until
// nobody uses the disk any more.
func (m *Image) Rollback(ctx context.Context, file string) error {
	if err := Unmount(ctx, m.Dir); err != nil {
		return err
	}
	if err := copyImage(ctx, file, m.file); err != nil {
		return err
	}
	return m.mount(ctx)
}

// copyImage makes a new file, since the old one's loop device may outlive its mount for a moment.
func copyImage(ctx context.Context, from, to string) error {
	return command(ctx, "cp", "--sparse=always", "--remove-destination", from, to)
}
