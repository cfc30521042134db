package up

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"millrace/api"
	"millrace/client"
	"millrace/internal/daemon"
	"millrace/internal/errs"
)

const (
	// outageTimeout is how long a flush waits while no upload makes progress.
	outageTimeout = 20 * time.Second
	// flushLogInterval is the time between two lines about a flush.
	flushLogInterval = 5 * time.Second
	// unflushedFile is in the data directory while that may have the only copy of a change.
	unflushedFile = "unflushed"
)

// Flusher is the part of a client that flushes.
type Flusher interface {
	Flush(ctx context.Context, path string, o client.FlushOptions) error
}

// Uploads waits for the pending changes of a cluster.
type Uploads struct {
	DataDir string
	Log     *slog.Logger
	// Waiting is called about once a second while it waits.
	Waiting func()

	left atomic.Pointer[client.FlushProgress]
}

// HasWriteBack reports whether an under-store of a data directory may have pending changes. It
// asks no master, so that a cluster without write-back stops at once, also without a quorum.
func HasWriteBack(dataDir string) bool {
	if _, err := os.Stat(filepath.Join(dataDir, unflushedFile)); err == nil {
		return true
	}
	mounts, err := newestMounts(dataDir)
	return err != nil || slices.ContainsFunc(mounts, (*api.UFSMount).GetWriteBack)
}

// MarkUnflushed leaves a note in the data directory for whoever is about to remove it.
func (u *Uploads) MarkUnflushed() error {
	return daemon.WriteFile(filepath.Join(u.DataDir, unflushedFile),
		[]byte("This directory may hold changes that the under-store does not have yet. \"millrace up\" uploads them.\n"), 0o600)
}

// Flush waits until the under-stores have everything, for as long as uploads make progress.
func (u *Uploads) Flush(ctx context.Context, c Flusher) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var logged time.Time
	progressed := time.Now()
	err := c.Flush(ctx, "/", client.FlushOptions{Progress: func(p client.FlushProgress) {
		u.Waiting()
		last := u.left.Swap(&p)
		if last != nil && p.Changes < last.Changes {
			progressed = time.Now()
		} else if p.Cause == "" && p.Idle < time.Since(progressed) {
			progressed = time.Now().Add(-p.Idle)
		}
		if time.Since(progressed) >= outageTimeout {
			cancel(errs.Errorf(errs.Unavailable, "gave up after %v without progress, with %v", outageTimeout, p))
		} else if time.Since(logged) >= flushLogInterval {
			logged = time.Now()
			u.Log.InfoContext(ctx, "waiting for uploads", "left", p.String())
		}
	}})
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, errs.Unavailable) {
		return errs.Wrap(cause, "flush", "/")
	}
	return err
}

// Finish is the flush of a cluster that stops. Its error says what stays in the data directory.
func (u *Uploads) Finish(ctx context.Context, c Flusher) error {
	if err := u.MarkUnflushed(); err != nil { // as on a full disk, which the uploads relieve
		u.Log.WarnContext(ctx, "cannot mark the data directory", "error", err)
	}
	u.Log.InfoContext(ctx, "uploading what is pending before the cluster stops; a second signal stops it at once")
	defer daemon.OnSecondSignal(ctx, func() {
		left := "not known"
		if p := u.left.Load(); p != nil {
			left = p.String()
		}
		u.Log.ErrorContext(ctx, "stopped before the uploads have ended", "left", left, "hint", u.stays())
	})()
	err := u.Flush(ctx, c)
	if onlyConflicts(err) { // our versions have new names, for which that flush did not wait
		err = u.Flush(ctx, c)
	}
	if err != nil && !onlyConflicts(err) {
		return errs.E(errs.KindOf(err), "", "", err).WithHint(u.stays())
	}
	if failed := os.Remove(filepath.Join(u.DataDir, unflushedFile)); failed != nil && !errors.Is(failed, fs.ErrNotExist) {
		return errors.Join(err, failed)
	}
	if err != nil {
		return errs.E(errs.Stale, "", "", err).WithHint("the under-store has both versions; after the next start, millrace pending says how to resolve that")
	}
	u.Log.InfoContext(ctx, "nothing is pending")
	return nil
}

func (u *Uploads) stays() string {
	return fmt.Sprintf("what is pending stays in %s, and the next millrace up with that --data-dir uploads it", u.DataDir)
}

func onlyConflicts(err error) bool {
	failure, ok := errors.AsType[*client.FlushError](err)
	return ok && !failure.More && errors.Is(failure, client.ErrStale)
}
