package native

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/api"
	"millrace/internal/session"
	"millrace/internal/wait"
)

// A writer that finds this worker's disks full is handed over to one that has space. If none has, it waits while
// write-back makes space.

const (
	// releaseTime is how long the leader may take from a report until space is free, without any upload.
	releaseTime = 12 * time.Second
	// maxStalls bounds a wait, in stall timeouts, while uploads free space only on other workers.
	maxStalls  = 30
	spacePause = 100 * time.Millisecond
	// reportTime is how long it takes until the leader says that the other workers are full too.
	reportTime = 3 * session.RenewEvery
)

// space is what the worker and the leader tell each other about that. It is safe for concurrent use.
type space struct {
	wanted   atomic.Bool // since the last report
	answer   atomic.Pointer[api.RenewReply]
	outgrown sync.Map // the inode of each *staging
}

func (s *space) report(disk *api.DiskReport) {
	disk.OutOfSpace = s.wanted.Swap(false)
	for _, value := range s.outgrown.Range {
		if inode, _ := value.(uint64); inode != 0 {
			disk.Outgrown = append(disk.Outgrown, inode)
		}
	}
}

func (s *space) hear(reply *api.RenewReply) {
	if reply != nil {
		s.answer.Store(reply)
	}
}

func (s *space) isUploading(volume uint64) bool {
	return slices.Contains(s.answer.Load().GetUploading(), volume)
}

// elsewhere returns the most free space of another worker.
func (s *space) elsewhere() int64 { return s.answer.Load().GetFreeElsewhere() }

// HandsOver reports, without waiting, whether new drafts should go to other workers.
func (s *Service) HandsOver() bool { return s.space.elsewhere() > 0 && s.Node.WasFull() }

// mayHandOver follows a lack of space, and reports whether another worker could do better.
func (d *draft) mayHandOver() bool {
	return d.isResumable() && d.s.space.elsewhere() > 0 && d.s.Node.Disks.Space().IsFull()
}

// shouldHandOver is mayHandOver before a wait for uploads. That is better than a worker with little space, where the
// draft might have to be staged and could not collect a part.
func (d *draft) shouldHandOver() bool {
	return d.mayHandOver() && (!d.s.space.isUploading(d.volume) || d.s.space.elsewhere() >= spillBytes)
}

// handOver is awaitSpace for a draft that should leave. Its writer has to write again what is not saved. So
// such a draft first waits for a savepoint, or until it is certain that another worker has space.
func (d *draft) handOver(ctx context.Context, full error) error {
	w := &d.shortage
	if w.began, w.hoped = cmp.Or(w.began, time.Now()), time.Now(); d.saved.number.Load() == d.number || time.Since(w.began) >= reportTime {
		return attemptError{full}
	}
	_ = wait.For(ctx, spacePause) // the next write tells
	return nil
}

// shortage is one wait for space. The zero value has not begun.
type shortage struct {
	began, hoped time.Time // the latter: when space was last being freed
}

// isFutile reports whether other files have had their time to make space.
func (w *shortage) isFutile(stall time.Duration) bool {
	return !w.began.IsZero() && (time.Since(w.hoped) >= releaseTime || time.Since(w.began) >= max(stall, releaseTime))
}

// awaitSpace follows a write that has failed for lack of space. It returns nil when that is to be repeated.
func (s *Service) awaitSpace(ctx context.Context, w *shortage, writeBack bool, full error) error {
	answer, timeout := s.space.answer.Load(), releaseTime+time.Second
	if w.began.IsZero() || answer.GetFreeing() {
		w.began, w.hoped = cmp.Or(w.began, time.Now()), time.Now()
	}
	if writeBack {
		timeout = max(timeout, s.Node.Stall)
	} else if len(answer.GetUploading()) == 0 {
		if answer != nil && !answer.GetSpaceUncertain() || time.Since(w.began) >= timeout {
			return full
		}
		_ = wait.For(ctx, spacePause) // the next write tells
		return nil
	}
	if s.space.wanted.Store(true); time.Since(w.hoped) >= timeout || time.Since(w.began) >= maxStalls*timeout {
		return fmt.Errorf("%w; uploads have freed no space within %v, see `millrace pending`", full, timeout)
	}
	_ = wait.For(ctx, spacePause) // the next write tells
	return nil
}
