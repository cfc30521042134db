package native

import (
	"context"
	"math"
	"strings"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/tree"
	"millrace/internal/changes"
	"millrace/internal/errs"
)

// Under write-through a lock belongs to a path. It must not be granted where others lock the same file by
// its inode, or by another path.

// maxUnnamed bounds Service.unnamed.
const maxUnnamed = 64 << 10

var errLockedByInode error = errs.Errorf(errs.Stale, "the under-store was switched to write=back after the file was opened").
	WithHint("close the file in this mount, and open it again")

// unnaming is how and when a path has lost its file or directory.
type unnaming struct {
	renamed bool
	at      time.Time
}

// Unnaming implements edit.Trees.
func (s *Service) Unnaming(renamed bool, paths ...string) {
	for _, p := range paths {
		s.unnamed.Add(p, unnaming{renamed, time.Now()})
	}
}

// wasRemoved reports whether the last file at p is known to be removed, and so can have no lock by another path.
func (s *Service) wasRemoved(p string) bool {
	last, known := s.unnamed.Get(p)
	for up := range changes.Upward(p) {
		if u, _ := s.unnamed.Peek(up); u.renamed && !u.at.Before(last.at) {
			return false
		}
	}
	return known
}

// checkPathLock refuses a lock by path where files are locked by inode.
func (s *Service) checkPathLock(p string) error {
	if at, _ := s.Namespace.PlaceOf(p); at.Mount.Back != nil {
		return errLockedByInode
	}
	return nil
}

// WithoutPathLocks calls apply, unless that would switch an under-store to write-back while it has locks by path.
func (s *Service) WithoutPathLocks(ctx context.Context, c *fsm.SetUFS, apply func() error) error {
	if c == nil || c.Back == nil {
		return apply()
	}
	s.switching.Lock()
	defer s.switching.Unlock()
	root := string(c.Path)
	err := s.read(ctx, func(t *tree.Tx) error {
		for _, l := range t.LocksAt(strings.TrimSuffix(root, "/"), math.MaxInt) {
			if at, _ := s.Namespace.PlaceOf(string(l.GetPath())); at.Mount.Path == c.Path && at.Mount.Back == nil {
				return errs.Errorf(errs.Busy, "%s cannot be switched to write=back while %s is locked", root, l.GetPath()).
					WithHint("`millrace locks` lists the programs that hold locks; try again when they are done")
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return apply()
}
