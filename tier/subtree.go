package tier

import (
	"context"

	"millrace/internal/errs"
	"millrace/internal/progress"
)

// This file has the operations on all that is cached at and below a path. They take as long as it
// has files, so each has a form that reports its progress to a context.

// Drop removes what is cached of a mount's path and of everything below it;
// path "" is the whole mount. Handles go on reading what they had; their
// fills are refused or lost. Files that others have open stay charged as held
// until they are closed. What a failed directory has is dropped when it comes
// back. It returns what was dropped.
func (s *Store) Drop(mountID uint64, path string) (files int, bytes int64, err error) {
	d, err := s.DropContext(context.Background(), Place{mountID, path}, false)
	return d.Files, d.Bytes, err
}

// Dropped is the result of DropContext.
type Dropped struct {
	Files int
	Bytes int64
	Kept  int64 // bytes that stayed because they are pinned
}

// DropContext is Drop that stops when ctx ends. What it has dropped by then stays dropped.
// With keepPinned it leaves the files that a rule pins.
func (s *Store) DropContext(ctx context.Context, at Place, keepPinned bool) (d Dropped, err error) {
	if s.closed.Load() {
		return d, errClosed("drop", at.Path)
	}
	report := progress.Reporter(ctx)
	s.noteDrop(at, keepPinned)
	defer s.noteDrop(at, keepPinned) // for a directory that failed meanwhile
	parts := s.paths.below(at.MountID, at.Path)
	report.Report(progress.Step{Found: int64(len(parts))})
	for _, p := range parts {
		if err := ctx.Err(); err != nil {
			return d, errs.Wrap(err, "drop", at.Path)
		}
		if keepPinned {
			if n := s.pinnedBytesOf(p); n > 0 {
				d.Kept += n
				report.Report(progress.Step{Files: 1})
				continue
			}
		}
		n, dropped := s.dropPart(p)
		if dropped {
			d.Files, d.Bytes = d.Files+1, d.Bytes+n
		}
		report.Report(progress.Step{Files: 1, Bytes: n})
	}
	return d, nil
}

// dropPart drops p, or the part that has taken its place.
func (s *Store) dropPart(p *part) (bytes int64, dropped bool) {
	for ; p != nil; p = s.movedTo(p) {
		if n := s.dirOf(p).detach(p, false); n > 0 {
			return n - 1, true
		}
	}
	return 0, false
}

// Usage returns how many files of a mount are cached, in part or whole, at
// path and below it, and how many of their bytes; without replicas, which their
// owner counts.
func (s *Store) Usage(mountID uint64, path string) (files int, bytes int64) {
	return s.UsageContext(context.Background(), mountID, path)
}

// UsageContext is Usage for a request.
func (s *Store) UsageContext(ctx context.Context, mountID uint64, path string) (files int, bytes int64) {
	report := progress.Reporter(ctx)
	for _, p := range s.paths.below(mountID, path) {
		p.mu.Lock()
		if n := p.ownedBytes(); !p.has(partDead) && n > 0 {
			files++
			bytes += n
		}
		p.mu.Unlock()
		report.Report(progress.Step{})
	}
	return files, bytes
}

// Pinned returns how many cached bytes of a mount are pinned, at path and below it.
func (s *Store) Pinned(mountID uint64, path string) (bytes int64) {
	return s.PinnedContext(context.Background(), mountID, path)
}

// PinnedContext is Pinned for a request.
func (s *Store) PinnedContext(ctx context.Context, mountID uint64, path string) (bytes int64) {
	report := progress.Reporter(ctx)
	for p := range s.paths.within(Place{mountID, path}, nil) {
		p.mu.Lock()
		p.all(func(u *unit) {
			if u.isKept() {
				bytes += u.cachedBytes()
			}
		})
		p.mu.Unlock()
		report.Report(progress.Step{})
	}
	return bytes
}
