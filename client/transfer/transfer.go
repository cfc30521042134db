package transfer

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"

	"millrace/client"
	"millrace/internal/errs"
)

// Options are common to all transfers. The zero value is ready to use. The callbacks may
// be nil; they are called concurrently, and should return quickly.
type Options struct {
	// Parallel is how many files are handled at once. The default is 8.
	Parallel int
	// OnProgress is called whenever the transfer has advanced.
	OnProgress func(Stats)
	// OnError is called for each file or directory that fails. The error names the path.
	OnError func(error)
	// OnLeftOut is called by Remove for each name that cannot be treated as a file, such as an S3
	// key with an empty segment. For the other transfers such a name is a failure.
	OnLeftOut func(client.LeftOut)
}

// Stats count the work of a transfer.
type Stats struct {
	// Files and Bytes have been transferred. Bytes includes those of files in progress.
	Files, Bytes int64
	// TotalFiles and TotalBytes are the work found so far. They grow while a tree is listed.
	TotalFiles, TotalBytes int64
	// Directories have been created by Put, moved or removed. Get counts only its source.
	Directories int64
	// Skipped files were already at the destination.
	Skipped int64
	// Failed is the number of errors reported to Options.OnError.
	Failed int64
}

// ErrIncomplete means that a transfer ran to its end, but some files failed. The returned
// error also wraps the first of these failures.
var ErrIncomplete = errors.New("transfer is incomplete")

// errReported tells a directory that something in it failed and has been reported.
var errReported = errors.New("already reported")

// The transfers.
const (
	opGet    = "get"
	opRemove = "rm"
)

const (
	defaultParallel = 8
	// maxInARow is the number of consecutive failures, none of them caused by the file
	// itself, at which a transfer is aborted.
	maxInARow = 32
)

// run is the state of one transfer: its counters and its limits on concurrency.
type run struct {
	client *client.Client
	opts   Options
	op     string
	abort  context.CancelCauseFunc
	// Directories have their own slots, because they wait for their files.
	fileSlots, dirSlots chan struct{}

	files, bytes, dirs     atomic.Int64
	totalFiles, totalBytes atomic.Int64
	skipped, failed        atomic.Int64
	inARow                 atomic.Int64 // see maxInARow
	firstFailure           error        // set by whoever counts the first one
}

// execute runs the work of a transfer and returns its outcome. If it is aborted, the
// error names op and subject.
func execute(ctx context.Context, c *client.Client, o Options, op, subject string, work func(context.Context, *run) error) (Stats, error) {
	if o.Parallel <= 0 {
		o.Parallel = defaultParallel
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	r := &run{client: c, opts: o, op: op, abort: abort, fileSlots: make(chan struct{}, o.Parallel), dirSlots: make(chan struct{}, o.Parallel-1)}
	err := work(ctx, r)
	stats := r.stats()
	switch {
	case ctx.Err() != nil:
		return stats, errs.Wrap(context.Cause(ctx), op, subject)
	case err != nil && !errors.Is(err, errReported):
		return stats, err
	case stats.Failed > 0:
		return stats, fmt.Errorf("%w: %d failed; the first: %w", ErrIncomplete, stats.Failed, r.firstFailure)
	}
	return stats, nil
}

func (r *run) stats() Stats {
	bytes := r.bytes.Load()
	return Stats{
		Files: r.files.Load(), Bytes: bytes, TotalFiles: r.totalFiles.Load(), TotalBytes: max(r.totalBytes.Load(), bytes),
		Directories: r.dirs.Load(), Skipped: r.skipped.Load(), Failed: r.failed.Load(),
	}
}

func (r *run) progress() {
	if r.opts.OnProgress != nil {
		r.opts.OnProgress(r.stats())
	}
}

// fail counts and reports the failure of one file.
func (r *run) fail(err error) {
	if r.failed.Add(1) == 1 {
		r.firstFailure = err
	}
	if r.opts.OnError != nil {
		r.opts.OnError(err)
	}
}

// leftOut reports a name that a listing could not show.
func (r *run) leftOut(o client.LeftOut) {
	if o.Failed || r.op != opRemove {
		r.fail(errs.Wrap(o.Err, "", o.Path))
	} else if r.opts.OnLeftOut != nil {
		r.opts.OnLeftOut(o)
	}
}

// track counts a file of about that size while do handles it. do may report bytes through
// sent as they go. A file that fails is taken out of the counters.
func (r *run) track(size int64, do func(sent func(int64)) error) error {
	defer r.progress()
	r.totalFiles.Add(1)
	r.totalBytes.Add(size)
	var counted int64
	err := do(func(n int64) {
		counted += n
		r.bytes.Add(n)
		r.progress()
	})
	if err != nil {
		r.totalFiles.Add(-1)
		r.totalBytes.Add(-size)
		r.bytes.Add(-counted)
		return err
	}
	if counted == 0 {
		r.bytes.Add(size)
	}
	r.files.Add(1)
	r.inARow.Store(0)
	return nil
}

// ok reports whether err is nil. Otherwise it reports the failure, or aborts the transfer
// if one file after another fails for a reason that is not its own.
func (r *run) ok(ctx context.Context, err error) bool {
	if err == nil || ctx.Err() != nil || errors.Is(err, errReported) {
		return err == nil
	}
	kind := errs.KindOf(err)
	general := kind == errs.Unavailable || kind == errs.Timeout || kind == errs.NoSpace || kind == errs.ReadOnly
	if general && r.inARow.Add(1) == maxInARow {
		r.abort(fmt.Errorf("%d files in a row have failed; the last one: %w", maxInARow, err))
	} else {
		r.fail(err)
	}
	return false
}

// task is the work on one file, or on a directory and its contents.
type task struct {
	dir bool
	do  func() error
}

func failedTask(err error) task { return task{do: func() error { return err }} }

// runAll runs tasks concurrently and waits for them. It reports their failures, and returns
// errReported if there were any.
func (r *run) runAll(ctx context.Context, tasks iter.Seq[task]) error {
	var wg sync.WaitGroup
	var failed atomic.Bool
	for t := range tasks {
		if ctx.Err() != nil {
			break
		}
		do := func() {
			if !r.ok(ctx, t.do()) {
				failed.Store(true)
			}
		}
		if !t.dir {
			r.fileSlots <- struct{}{}
			wg.Go(func() { do(); <-r.fileSlots })
			continue
		}
		select {
		case r.dirSlots <- struct{}{}:
			wg.Go(func() { do(); <-r.dirSlots })
		default: // the holders of the slots may be waiting for this directory
			do()
		}
	}
	wg.Wait()
	if failed.Load() || ctx.Err() != nil {
		return errReported
	}
	return nil
}
