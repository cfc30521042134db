package localfs

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

// place is a name in an open directory below the root. Changes are made relative to
// the directory, so that no symbolic link can lead them elsewhere.
type place struct {
	dir  int
	name string
}

func (p place) close() { _ = unix.Close(p.dir) } // sync has told of any error

// placeIn opens dir anew, so that it can be locked and synced.
func placeIn(dir int, name string) (place, error) {
	fd, err := openat(dir, ".", unix.O_RDONLY|unix.O_DIRECTORY)
	return place{dir: fd, name: name}, err
}

// place opens the directory of path. A link at its end is not followed.
func (t *tree) place(path string) (p place, err error) {
	err = t.at(path, fresh, func(dir int, name string) (err error) {
		p, err = placeIn(dir, name)
		return err
	})
	return p, err
}

// target is place for what path leads to. A link that leads to nothing stands for itself.
func (t *tree) target(path string) (p place, err error) {
	err = t.at(path, fresh, func(dir int, name string) error {
		a, err := statAt(dir, name, fresh)
		if err != nil {
			return err
		}
		if a.is(unix.S_IFLNK) {
			return unix.ELOOP
		}
		p, err = placeIn(dir, name)
		return err
	})
	if leadsNowhere(err) {
		return t.place(path)
	}
	return p, err
}

// making calls find, and makes the directories above path if they are missing. They get
// the owner that c names.
func (t *tree) making(path string, c attr.Change, find func(string) (place, error)) (place, error) {
	p, err := find(path)
	if dir, _ := ufs.Split(path); dir != "" && errors.Is(err, unix.ENOENT) {
		if err = t.mkdir(dir, attr.Change{UID: c.UID, GID: c.GID}); err == nil || errors.Is(err, unix.EEXIST) {
			return find(path)
		}
	}
	return p, err
}

// flush makes what is open as fd survive a crash, where the file system can.
func flush(fd int) error {
	err := uninterrupted(func() error { return unix.Fsync(fd) })
	if errors.Is(err, unix.EINVAL) {
		return nil
	}
	return err
}

// lockTimeout bounds the wait for a directory, which our processes hold for a moment only, and for a write in place.
const lockTimeout = 30 * time.Second

// locked calls do while no other process of ours changes the directories of the places, or writes their files in place.
func locked(ctx context.Context, do func() error, places ...place) error {
	ids := make(map[place]identity, len(places))
	for _, p := range places {
		a, err := statAt(p.dir, "", 0)
		if err != nil {
			return err
		}
		ids[p] = a.identity
	}
	slices.SortFunc(places, func(a, b place) int {
		return cmp.Or(cmp.Compare(ids[a].inode, ids[b].inode), cmp.Compare(ids[a].device, ids[b].device))
	})
	dirs := slices.CompactFunc(slices.Clone(places), func(a, b place) bool { return ids[a] == ids[b] })
	unlock := func() {
		for _, p := range dirs {
			_ = unix.Flock(p.dir, unix.LOCK_UN) // closing unlocks too
		}
	}
	defer unlock()
	isTaken := func(p place) bool { return !tryLock(p.dir, unix.LOCK_EX) }
	deadline, pause := time.Now().Add(lockTimeout), 50*time.Microsecond
	for ; slices.ContainsFunc(dirs, isTaken) || slices.ContainsFunc(places, place.beingWritten); pause = min(2*pause, 10*time.Millisecond) {
		unlock()
		if time.Now().After(deadline) {
			return errs.Errorf(errs.Busy, "another process is still writing the file, or keeps its directory locked with flock")
		}
		if err := wait.For(ctx, pause); err != nil {
			return err
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return do()
}

// tryLock reports whether nobody else has the lock, as on a file system without locks.
func tryLock(fd, how int) bool {
	return !errors.Is(uninterrupted(func() error { return unix.Flock(fd, how|unix.LOCK_NB) }), unix.EWOULDBLOCK)
}

// move renames. For a name that was seen to be free, the kernel checks that again if it can.
func move(from, to place, over string) error {
	if over == ufs.Absent {
		err := uninterrupted(func() error { return unix.Renameat2(from.dir, from.name, to.dir, to.name, unix.RENAME_NOREPLACE) })
		if errors.Is(err, unix.EEXIST) {
			return ufs.NameTaken()
		}
		if !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOSYS) {
			return err
		}
	}
	return uninterrupted(func() error { return unix.Renameat(from.dir, from.name, to.dir, to.name) })
}

// outlast waits until the clock of time stamps has passed the change time of the file at
// p, which is about to go. Else a later file could get its inode, its time, and so its tag.
func (p place) outlast(ctx context.Context) error {
	const longestTick = 10 * time.Millisecond
	old, err := statAt(p.dir, p.name, 0)
	if err != nil || old.is(unix.S_IFDIR) {
		return nil //nolint:nilerr // the comparison that follows tells what is wrong
	}
	if dir, err := statAt(p.dir, "", 0); err == nil && dir.ctime.After(old.ctime) {
		return nil
	}
	if old.ctime.Nanosecond() == 0 { // the file system counts whole seconds
		return wait.For(ctx, min(time.Until(old.ctime), 0)+time.Second+longestTick)
	}
	for range 2 * longestTick / time.Millisecond {
		var now unix.Timespec
		if err := unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, &now); err != nil || now.Nano() > old.ctime.UnixNano() {
			return err
		}
		if err := wait.For(ctx, time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// change runs one change of path, which observers are told as request. refusal is why
// it must not be made, or nil.
func (s *Store) change(ctx context.Context, op, request, path string, refusal error, do func(*tree) (ufs.Info, error)) (ufs.Info, error) {
	if err := cmp.Or(errs.Wrap(refusal, op, s.uri(path)), s.check(ctx, op, path)); err != nil {
		return ufs.Info{}, err
	}
	s.observer.Request(request)
	t, err := s.tree(op, path)
	if err != nil {
		return ufs.Info{}, err
	}
	defer t.close()
	info, err := do(t)
	if err != nil {
		return ufs.Info{}, advise(errs.E(kindOfChange(err), op, s.uri(path), err))
	}
	return info, nil
}

// kindOfChange is kindOf for the errors of changes.
func kindOfChange(err error) errs.Kind {
	if own, ok := errors.AsType[*errs.Error](err); ok {
		return own.Kind
	}
	switch no, _ := errors.AsType[syscall.Errno](err); no {
	case unix.ENOSPC, unix.EDQUOT, unix.EFBIG, unix.EMLINK:
		return errs.NoSpace
	case unix.EROFS:
		return errs.ReadOnly
	case unix.EEXIST:
		return errs.Exists
	case unix.ENOTEMPTY:
		return errs.NotEmpty
	case unix.ENOTDIR:
		return errs.NotDir
	case unix.EISDIR:
		return errs.IsDir
	case unix.EXDEV:
		return errs.CrossStore
	case unix.EBUSY:
		return errs.Busy
	case unix.EOPNOTSUPP:
		return errs.Unsupported
	case unix.EINVAL, unix.ENAMETOOLONG, unix.E2BIG, unix.ERANGE:
		return errs.Invalid
	default:
		return kindOf(err)
	}
}
