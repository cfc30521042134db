package hdfsfs

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strconv"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/colinmarc/hdfs/v2"

	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

// HDFS has no rename or delete on condition. Between the comparison and the change, our
// processes keep each other out by an empty hidden file. Its holder begins no change
// after half of lockLife, and whoever has seen it for all of lockLife removes it.
const (
	lockPrefix   = ufs.TempPrefix + "lock-"
	lockLife     = 16 * time.Second
	lockAttempts = 3
)

var errLockExpired = errors.New("the NameNode is too slow to compare and change a file in time")

func lockPath(path string) string {
	dir, name := ufs.Split(path)
	return ufs.Join(dir, lockPrefix+strconv.FormatUint(xxhash.Sum64String(name), 16))
}

// locked calls do with the locks of these files. do asks held just before its change.
func (s *Store) locked(ctx context.Context, files []string, do func(held func() error) error) error {
	slices.Sort(files)
	for n := 1; ; n++ {
		if err := s.lockedOnce(ctx, files, do); !errors.Is(err, errLockExpired) || n == lockAttempts {
			return err
		}
	}
}

func (s *Store) lockedOnce(ctx context.Context, files []string, do func(held func() error) error) error {
	if len(files) == 0 {
		return do(func() error { return nil })
	}
	path := lockPath(files[0])
	fileID, since, err := s.lock(ctx, path)
	if kindOfChange(err) == errs.NoSpace { // a full directory must not keep files from being removed
		return s.lockedOnce(ctx, files[1:], do)
	}
	if err != nil {
		return err
	}
	defer s.discard(ctx, path, fileID)
	return s.lockedOnce(ctx, files[1:], func(others func() error) error {
		return do(func() error {
			if time.Since(since) > s.lockLife/2 {
				return errs.E(errs.Unavailable, "", "", errLockExpired)
			}
			return others()
		})
	})
}

// lock makes the file of a lock, and returns its ID and a time before it was made.
func (s *Store) lock(ctx context.Context, path string) (fileID uint64, since time.Time, err error) {
	var theirs uint64
	var seen time.Time
	var broken bool // its removal was tried
	for pauses := wait.Doubling(2*time.Millisecond, 100*time.Millisecond, 0.5); ; {
		err := s.nameNode.call(ctx, ufs.OpPut, replicated(), func(c *hdfs.Client) error {
			since = time.Now()
			_, err := createFile(c, s.path(path), 0o644, nil) // removing it closes it
			st, _ := statusOf(c, s.path(path))                // it may be gone already
			fileID = st.GetFileId()
			return err
		})
		switch {
		case !errors.Is(err, fs.ErrExist):
			return fileID, since, err
		case fileID != theirs || fileID == 0:
			theirs, seen, broken = fileID, time.Now(), false
		case broken && time.Since(seen) > 2*s.lockLife:
			return 0, since, errs.E(errs.Busy, "", "", errors.New("the lock "+s.path(path)+" cannot be removed"))
		case time.Since(seen) > s.lockLife:
			s.discard(ctx, path, theirs)
			broken = true
		}
		if err := wait.For(ctx, pauses.NextBackOff()); err != nil {
			return 0, since, err
		}
	}
}
