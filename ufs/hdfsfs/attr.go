package hdfsfs

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/colinmarc/hdfs/v2"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

var _ ufs.Attributes = (*Store)(nil)

// modeBits are those that HDFS has: no setuid and no setgid.
const modeBits = 0o1777

func modeOf(st *hdfs.FileStatus) uint32 { return st.GetPermission().GetPerm() & modeBits }

// attrOf returns ufs.Info.Attr, without an ACL.
func (s *Store) attrOf(st *hdfs.FileStatus) *attr.Attr {
	a := &attr.Attr{Mode: modeOf(st), UID: s.users.id(st.GetOwner()), GID: s.groups.id(st.GetGroup())}
	if hasACL(st) {
		a.Mode &^= 0o077
	}
	if ms := st.GetAccessTime(); ms != 0 {
		a.ATime = time.UnixMilli(clamp(ms))
	}
	return a
}

// SetAttr implements ufs.Attributes.
func (s *Store) SetAttr(ctx context.Context, path string, c attr.Change) (ufs.Info, error) {
	const op = "set attributes of"
	refusal := cmp.Or(ufs.CheckChange(s.writable), ufs.CheckXattrs(c.Xattrs))
	if err := cmp.Or(s.failChange(op, path, refusal), s.check(ctx, op, path)); err != nil {
		return ufs.Info{}, err
	}
	st, err := s.apply(ctx, path, wanted{Change: c})
	if err != nil {
		return ufs.Info{}, s.failChange(op, path, err)
	}
	info, err := s.describe(ctx, path, st)
	return info, s.failChange(op, path, err)
}

var _ ufs.Copier = (*Store)(nil)

// Copy implements ufs.Copier.
func (s *Store) Copy(ctx context.Context, from ufs.Object, to ufs.Draft, over string) (info ufs.Info, err error) {
	if err = ufs.CheckInPlace(s.writable, from, to, over); err == nil {
		err = s.locked(ctx, []string{to.Path}, func(held func() error) error {
			st, err := s.status(ctx, to.Path, extras{located: true})
			if err := cmp.Or(err, ufs.CheckVersion(tagOf(st), over), held()); err != nil {
				return err
			}
			s.stamp(ctx, inodePath(st), to.ID)
			if st, err = s.apply(ctx, to.Path, wanted{Change: to.Attr, isNew: true}); err != nil {
				return backend.Unconfirmed(err) // the time, which is in the tag, may be set
			}
			info, err = s.describe(ctx, to.Path, st)
			return err
		})
	}
	return info, s.failChange("set attributes of", to.Path, err)
}

// wanted are attributes that are to be set.
type wanted struct {
	attr.Change
	isNew  bool             // the owner is set only as far as the NameNode allows it
	before *hdfs.FileStatus // the version whose owner is taken over; nil: none
	acl    []aclEntry       // of that version
}

// apply sets attributes, and describes the result.
func (s *Store) apply(ctx context.Context, path string, want wanted) (st *hdfs.FileStatus, err error) {
	// The library would set both times, and in whole seconds.
	const fieldMTime, fieldATime = 2, 3
	times := slices.Concat(varintField(fieldMTime, millis(want.MTime)), varintField(fieldATime, millis(want.ATime)))
	name := s.path(path)
	if want.Mode, err = s.modeFor(ctx, path, want.Change); err != nil {
		return nil, err
	}
	err = s.nameNode.call(ctx, ufs.OpPut, extras{located: true, method: "setTimes", fields: times}, func(c *hdfs.Client) (err error) {
		if st, err = statusOf(c, name); err != nil || want.IsZero() {
			return err
		}
		if err := setXattrs(c, name, want.Xattrs); err != nil {
			return err
		}
		if want.MTime != nil || want.ATime != nil {
			if err := c.Chtimes(name, time.Time{}, time.Time{}); err != nil {
				return err
			}
		}
		if err := s.chown(c, name, st, want); err != nil {
			return err
		}
		if want.Mode != nil {
			if err := c.Chmod(name, fs.FileMode(*want.Mode&modeBits)); err != nil {
				return err
			}
		}
		st, err = statusOf(c, name)
		return err
	})
	return st, err
}

// millis returns a time as setTimes takes it, where -1 leaves it as it is.
func millis(t *time.Time) uint64 {
	if t == nil {
		return math.MaxUint64
	}
	return uint64(max(t.UnixMilli(), 0))
}

func (s *Store) chown(c *hdfs.Client, name string, st *hdfs.FileStatus, want wanted) error {
	base := cmp.Or(want.before, st)
	user, group := s.users.name(want.UID, base.GetOwner()), s.groups.name(want.GID, base.GetGroup())
	if user == st.GetOwner() && group == st.GetGroup() {
		return nil
	}
	err := c.Chown(name, user, group)
	if want.isNew && errors.Is(err, fs.ErrPermission) {
		if err = c.Chown(name, st.GetOwner(), group); errors.Is(err, fs.ErrPermission) {
			return nil
		}
	}
	return err
}

func setXattrs(c *hdfs.Client, name string, xattrs map[string][]byte) error {
	if len(xattrs) == 0 {
		return nil
	}
	present, err := c.ListXAttrs(name)
	for key, value := range xattrs {
		switch _, has := present[key]; {
		case err != nil || key == ufs.DraftXattr:
		case value != nil:
			err = c.SetXAttr(name, key, string(value))
		case has:
			err = c.RemoveXAttr(name, key)
		}
	}
	return err
}

// stamp keeps the ID of a draft with the file of an absolute name, where HDFS can.
func (s *Store) stamp(ctx context.Context, name, id string) {
	_ = s.nameNode.call(ctx, ufs.OpPut, extras{}, func(c *hdfs.Client) error { return c.SetXAttr(name, ufs.DraftXattr, id) })
}

// inodePath returns an absolute name of a file that holds wherever it is moved.
func inodePath(st *hdfs.FileStatus) string {
	return "/.reserved/.inodes/" + strconv.FormatUint(st.GetFileId(), 10)
}

// Xattrs implements ufs.Attributes.
func (s *Store) Xattrs(ctx context.Context, path string) (map[string][]byte, error) {
	const op = "read attributes of"
	if err := s.check(ctx, op, path); err != nil {
		return nil, err
	}
	all, err := s.xattrs(ctx, path, ufs.IsUserXattr)
	return all, s.failChange(op, path, err)
}

func (s *Store) xattrs(ctx context.Context, path string, take func(name string) bool) (map[string][]byte, error) {
	all := make(map[string][]byte)
	err := s.nameNode.call(ctx, ufs.OpHead, extras{}, func(c *hdfs.Client) error {
		names, err := c.ListXAttrs(s.path(path))
		if err != nil {
			return err
		}
		maps.DeleteFunc(names, func(name, _ string) bool { return !take(name) })
		values, err := c.GetXAttrs(s.path(path), slices.Collect(maps.Keys(names))...)
		for name, value := range values {
			all[name] = []byte(value)
		}
		return err
	})
	if kindOfChange(err) == errs.Unsupported {
		return all, nil
	}
	return all, err
}

// Symlink implements ufs.Attributes. HDFS has its symbolic links switched off.
func (s *Store) Symlink(_ context.Context, path, _ string, _ attr.Change) (ufs.Info, error) {
	err := s.checkChange(path)
	if err == nil {
		err = errs.E(errs.Unsupported, "", "", errors.New("HDFS has no symbolic links"))
	}
	return ufs.Info{}, s.failChange("make symbolic link", path, err)
}
