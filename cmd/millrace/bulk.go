package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"

	"github.com/spf13/cobra"

	"millrace/internal/errs"
)

// bulk is what put, rm and mv share: they work on many files at once, show how far they
// are, and go on when a file fails.
type bulk struct {
	*app
	*failures

	verb, past string
	parallel   int

	s    *session
	stop context.CancelCauseFunc
	// Directories have turns of their own, since they wait for their files.
	fileTurns, dirTurns chan struct{}

	shown                  progress
	files, bytes, dirs     atomic.Int64 // done
	skipped                atomic.Int64
	totalFiles, totalBytes atomic.Int64 // found so far
	hopeless               atomic.Int64 // failures in a row that were not the file's fault
}

// bulkResult is what -o json prints.
type bulkResult struct {
	Files       int64 `json:"files"`
	Bytes       int64 `json:"bytes"`
	Directories int64 `json:"directories"`
	Skipped     int64 `json:"skipped"`
	LeftOut     int64 `json:"left_out"`
	Failed      int64 `json:"failed"`
}

func (b *bulk) flags(c *cobra.Command) {
	c.Flags().IntVar(&b.parallel, "parallel", 8, "work on `N` files at once")
	b.outputFlag(c.Flags())
}

// run connects as app.connectToChange does, has the work done, and sums up.
func (b *bulk) run(cmd *cobra.Command, paths []*string, work func(context.Context) error) (err error) {
	if b.parallel < 1 || b.parallel > 256 {
		return usagef("--parallel %d: want 1 to 256", b.parallel)
	}
	if b.s, err = b.connectToChange(cmd, paths...); err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(cmd.Context())
	defer stop(nil)
	b.failures, b.stop, b.shown = b.app.failures(), stop, b.progress(b.verb)
	b.fileTurns, b.dirTurns = make(chan struct{}, b.parallel), make(chan struct{}, b.parallel-1)
	leave := b.above(b.shown)
	b.ok(ctx, work(ctx))
	b.step()
	leave()
	b.shown.end()
	b.add(errs.Wrap(context.Cause(ctx), b.verb, ""))
	b.add(b.s.Close())
	b.add(b.sumUp())
	return b.end()
}

func (b *bulk) sumUp() error {
	r := bulkResult{
		Files: b.files.Load(), Bytes: b.bytes.Load(), Directories: b.dirs.Load(),
		Skipped: b.skipped.Load(), LeftOut: b.leftOut, Failed: b.failed,
	}
	if b.output == "json" {
		return b.json(r)
	}
	text := plural(r.Files, "file", "files") + ", " + sizeText(r.Bytes)
	switch dirs := plural(r.Directories, "directory", "directories"); {
	case r.Files+r.Directories+r.Skipped == 0:
		return nil
	case r.Files+r.Skipped == 0:
		text = dirs
	case r.Directories > 0:
		text = dirs + " and " + text
	}
	if r.Skipped > 0 {
		text += "; " + plural(r.Skipped, "file was", "files were") + " there already"
	}
	_, _ = fmt.Fprintln(b.stderr, b.past, text)
	return nil
}

func (b *bulk) step() {
	b.shown.update(progressState{
		doneBytes: b.bytes.Load(), totalBytes: max(b.totalBytes.Load(), b.bytes.Load()),
		doneFiles: b.files.Load(), totalFiles: b.totalFiles.Load(),
	})
}

// count enters a file of about that size while do works on it, which may tell of its bytes
// as they go. A file that fails is taken out of the sums.
func (b *bulk) count(size int64, do func(sent func(int64)) error) error {
	defer b.step()
	b.totalFiles.Add(1)
	b.totalBytes.Add(size)
	var told int64
	err := do(func(n int64) {
		told += n
		b.bytes.Add(n)
		b.step()
	})
	if err != nil {
		b.totalFiles.Add(-1)
		b.totalBytes.Add(-size)
		b.bytes.Add(-told)
		return err
	}
	if told == 0 {
		b.bytes.Add(size)
	}
	b.files.Add(1)
	b.hopeless.Store(0)
	return nil
}

// ok reports whether err is nil, and else names it unless that was done. It ends the
// command when one file after the other fails for a reason that is not its own.
func (b *bulk) ok(ctx context.Context, err error) bool {
	if err == nil || ctx.Err() != nil || errors.Is(err, errTold) {
		return err == nil
	}
	kind := errs.KindOf(err)
	general := kind == errs.Unavailable || kind == errs.Timeout || kind == errs.NoSpace || kind == errs.ReadOnly
	if general && b.hopeless.Add(1) == maxUnavailable {
		b.stop(fmt.Errorf("%d files in a row have failed; the last one: %w", maxUnavailable, err))
	} else {
		b.add(err)
	}
	return false
}

// task is the work on one file, or on a directory with all that is in it.
type task struct {
	dir bool
	do  func() error
}

func failedTask(err error) task { return task{do: func() error { return err }} }

// all does tasks, several at once. It names their failures, and is errTold if there were any.
func (b *bulk) all(ctx context.Context, tasks iter.Seq[task]) error {
	var wg sync.WaitGroup
	var failed atomic.Bool
	for t := range tasks {
		if ctx.Err() != nil {
			break
		}
		do := func() {
			if !b.ok(ctx, t.do()) {
				failed.Store(true)
			}
		}
		if !t.dir {
			b.fileTurns <- struct{}{}
			wg.Go(func() { do(); <-b.fileTurns })
			continue
		}
		select {
		case b.dirTurns <- struct{}{}:
			wg.Go(func() { do(); <-b.dirTurns })
		default: // those who have the turns may be waiting for this one
			do()
		}
	}
	wg.Wait()
	if failed.Load() || ctx.Err() != nil {
		return errTold
	}
	return nil
}
