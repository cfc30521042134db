package localfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

var _ ufs.Attributes = (*Store)(nil)

// describe is Stat. Only a store that can be written shows symbolic links.
func (s *Store) describe(t *tree, path string, flags int) (info ufs.Info, err error) {
	if !s.writable {
		return s.follow(t, path, flags)
	}
	err = t.at(path, flags, func(dir int, name string) (err error) {
		info, err = s.describeAt(t, place{dir, name}, path, flags)
		return err
	})
	return info, err
}

// describeAt describes path, which is at p.
func (s *Store) describeAt(t *tree, p place, path string, flags int) (ufs.Info, error) {
	own, err := statAt(p.dir, p.name, flags)
	if err != nil {
		return ufs.Info{}, err
	}
	if info, ok := s.info(path, own); ok {
		return info, p.addACLs(info.Attr, info.Type == ufs.Dir)
	}
	if !own.is(unix.S_IFLNK) {
		return ufs.Info{}, errNeither
	}
	a, err := t.stat(path, flags)
	if err != nil && !leadsNowhere(err) {
		return ufs.Info{}, err
	}
	info, ok := s.info(path, a)
	followed := err == nil && ok
	if !followed {
		info = ufs.Info{Path: path, Type: ufs.File, MTime: own.mtime, Tag: own.tag()}
	}
	info.Attr = own.attr()
	info.Attr.Followed = followed
	info.Attr.Link, err = readlink(p.dir, p.name)
	return info, err
}

// leadsNowhere reports whether a lookup failed since there is nothing that may be shown.
func leadsNowhere(err error) bool {
	kind := kindOf(err)
	return kind == errs.NotFound || kind == errs.Permission
}

// SetAttr implements ufs.Attributes.
func (s *Store) SetAttr(ctx context.Context, path string, c attr.Change) (ufs.Info, error) {
	refusal := cmp.Or(ufs.CheckChange(s.writable), ufs.CheckXattrs(c.Xattrs))
	return s.change(ctx, "set attributes of", ufs.OpPut, path, refusal, func(t *tree) (info ufs.Info, err error) {
		p, err := t.place(path)
		if err != nil {
			return info, err
		}
		defer p.close()
		err = locked(ctx, func() (err error) {
			if err := p.with(func(n node) error { return n.apply(c, false) }); err != nil {
				return err
			}
			info, err = s.describeAt(t, p, path, fresh)
			return err
		}, p)
		if err != nil {
			return info, err
		}
		if err := p.with(node.flush); !errors.Is(err, unix.ENOENT) {
			return info, err
		}
		return info, nil
	})
}

var _ ufs.Copier = (*Store)(nil)

// Copy implements ufs.Copier.
func (s *Store) Copy(ctx context.Context, from ufs.Object, to ufs.Draft, over string) (ufs.Info, error) {
	return s.change(ctx, "set attributes of", ufs.OpPut, to.Path, ufs.CheckInPlace(s.writable, from, to, over), func(t *tree) (info ufs.Info, err error) {
		p, err := t.destination(to, over, t.place)
		if err != nil {
			return info, err
		}
		defer p.close()
		err = locked(ctx, func() error {
			old, err := p.holds(over)
			if err != nil {
				return err
			}
			if err = p.with(func(n node) error { return n.restamp(old, to) }); err == nil {
				info, err = s.describeAt(t, p, to.Path, fresh)
			}
			if _, changed := p.holds(over); err != nil && changed != nil {
				return backend.Unconfirmed(err)
			}
			return err
		}, p)
		return info, err
	})
}

// restamp gives a file, which had the attributes old, those of d and its ID.
func (n node) restamp(old attributes, d ufs.Draft) error {
	const ownerWrites = 0o200 // which extended attributes need
	if old.mode&ownerWrites == 0 {
		if err := n.chmod(old, new(old.mode|ownerWrites), false); err != nil {
			return err
		}
		d.Attr.Mode = cmp.Or(d.Attr.Mode, &old.mode)
	}
	n.stamp(d.ID)
	return cmp.Or(n.apply(d.Attr, true), n.flush())
}

// Xattrs implements ufs.Attributes. Like Stat, it follows a symbolic link if the store is read-only.
func (s *Store) Xattrs(ctx context.Context, path string) (all map[string][]byte, err error) {
	_, err = s.change(ctx, "read attributes of", ufs.OpHead, path, nil, func(t *tree) (ufs.Info, error) {
		return ufs.Info{}, t.at(path, fresh, func(dir int, name string) (err error) {
			if a, _ := statAt(dir, name, 0); a.is(unix.S_IFLNK) && !s.writable {
				return unix.ELOOP
			}
			all, err = place{dir, name}.xattrs()
			return err
		})
	})
	return all, err
}

// inherit adds to c what a new version takes over from old, the file at p.
func (p place) inherit(old attributes, c attr.Change) (attr.Change, error) {
	has := old.attr()
	xattrs, err := p.xattrs()
	if err = cmp.Or(err, p.addACLs(has, false)); errors.Is(err, unix.ENOENT) { // the comparison before the rename tells
		err = nil
	}
	return attr.Change{Xattrs: xattrs}.Then(has.Known()).Then(c), err
}

func (p place) xattrs() (map[string][]byte, error) {
	all := make(map[string][]byte)
	return all, p.with(func(n node) error {
		names, err := sized(func(buf []byte) (int, error) { return unix.Listxattr(n.path(), buf) })
		if err != nil && !errors.Is(err, unix.EOPNOTSUPP) {
			return err
		}
		for name := range strings.SplitSeq(string(names), "\x00") {
			if !ufs.IsUserXattr(name) {
				continue
			}
			if value, err := n.xattr(name); err == nil {
				all[name] = value
			} else if !errors.Is(err, unix.ENODATA) {
				return err
			}
		}
		return nil
	})
}

// sized returns the result of a system call that says ERANGE to a short buffer.
func sized(call func(buf []byte) (int, error)) ([]byte, error) {
	const most = 64 << 10 // the kernel's bound of values and lists of extended attributes
	for size := 256; ; size *= 16 {
		buf := make([]byte, size)
		n, err := call(buf)
		if err == nil {
			return buf[:n], nil
		}
		if !errors.Is(err, unix.ERANGE) || size >= most {
			return nil, err
		}
	}
}

// node is the descriptor of a file, a directory or a symbolic link itself.
type node int

// with calls do with what is at p.
func (p place) with(do func(node) error) error {
	fd, err := openat(p.dir, p.name, unix.O_PATH)
	if err != nil {
		return err
	}
	defer node(fd).close()
	return do(node(fd))
}

func (n node) close() { _ = unix.Close(int(n)) } // nothing was written

// path names the node to system calls that take no descriptor of O_PATH. It leads to
// the node itself, also if that is a link.
func (n node) path() string { return "/proc/self/fd/" + strconv.Itoa(int(n)) }

func (n node) xattr(name string) ([]byte, error) {
	return sized(func(buf []byte) (int, error) { return unix.Getxattr(n.path(), name, buf) })
}

// stamp keeps the ID of a draft with the file, where the file system can.
func (n node) stamp(id string) { _ = unix.Setxattr(n.path(), ufs.DraftXattr, []byte(id), 0) }

// flush makes the attributes survive a crash, unless the node cannot be opened for that.
func (n node) flush() error {
	fd, err := unix.Open(n.path(), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil // a link, or a file that this user may not read
	}
	defer node(fd).close()
	return flush(fd)
}

// apply sets attributes. What is new gets owner and mode as far as this process may set them.
func (n node) apply(c attr.Change, isNew bool) error {
	a, err := statAt(int(n), "", 0)
	if err != nil {
		return err
	}
	if !a.is(unix.S_IFREG) && !a.is(unix.S_IFDIR) && !a.is(unix.S_IFLNK) {
		return errNeither
	}
	if err := n.setXattrs(c.Xattrs); err != nil {
		return err
	}
	err = n.chown(c.UID, c.GID)
	if isNew && isDenied(err) {
		err = n.chown(nil, c.GID)
	}
	if err != nil && (!isNew || !isDenied(err)) {
		return fmt.Errorf("change the owner: %w", err)
	}
	if err := n.setPermissions(a, c, isNew); err != nil {
		return err
	}
	return n.setTimes(c.ATime, c.MTime)
}

// isDenied reports whether an owner or a mode cannot be had. EINVAL is for an ID that
// the user namespace lacks.
func isDenied(err error) bool {
	return errors.Is(err, unix.EPERM) || errors.Is(err, unix.EINVAL) || errors.Is(err, errors.ErrUnsupported)
}

func (n node) setXattrs(xattrs map[string][]byte) error {
	for name, value := range xattrs {
		var err error
		switch {
		case name == ufs.DraftXattr:
		case value == nil:
			err = unix.Removexattr(n.path(), name)
		default:
			err = unix.Setxattr(n.path(), name, value, 0)
		}
		if err != nil && !errors.Is(err, unix.ENODATA) {
			return fmt.Errorf("extended attribute %q: %w", name, err)
		}
	}
	return nil
}

func (n node) chown(uid, gid *uint32) error {
	if uid == nil && gid == nil {
		return nil
	}
	id := func(p *uint32) int {
		if p == nil {
			return -1
		}
		return int(*p)
	}
	return uninterrupted(func() error { return unix.Fchownat(int(n), "", id(uid), id(gid), unix.AT_EMPTY_PATH) })
}

// chmod never makes a file that runs with the rights of its owner or its group.
func (n node) chmod(a attributes, want *uint32, isNew bool) error {
	if want == nil || a.is(unix.S_IFLNK) {
		return nil
	}
	mode := *want & 0o7777
	switch {
	case !a.is(unix.S_IFDIR):
		mode &^= unix.S_ISUID | unix.S_ISGID
	case isNew:
		mode |= a.mode & unix.S_ISGID // from the directory above
	}
	return uninterrupted(func() error { return unix.Chmod(n.path(), mode) })
}

func (n node) setTimes(atime, mtime *time.Time) (err error) {
	if atime == nil && mtime == nil {
		return nil
	}
	times := []unix.Timespec{{Nsec: unix.UTIME_OMIT}, {Nsec: unix.UTIME_OMIT}}
	for i, t := range []*time.Time{atime, mtime} {
		if t == nil {
			continue
		}
		if times[i], err = unix.TimeToTimespec(*t); err != nil {
			return err
		}
	}
	return uninterrupted(func() error { return unix.UtimesNanoAt(unix.AT_FDCWD, n.path(), times, 0) })
}
