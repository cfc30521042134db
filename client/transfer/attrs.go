package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// The attributes that go with a copy. No file gets set-ID bits, which would be those of another owner.

// maxFollowed is how many symbolic links may lead to one another, as in Linux.
const maxFollowed = 40

// keptBits returns the bits of a mode that a copy gets.
func keptBits(isDir bool) uint32 {
	if isDir {
		return syscall.S_ISGID | syscall.S_ISVTX | 0o777
	}
	return 0o777
}

// followed returns the entry with the attributes of what e leads to. That is e itself unless it is a link.
func followed(ctx context.Context, c *client.Client, e *client.Entry) *client.Entry {
	at := e
	for i := 0; at.IsLink(); i++ {
		next, err := c.Stat(ctx, path.Join(path.Dir(at.Path), at.Attr.Link), client.StatOptions{})
		if err != nil || i == maxFollowed || next.Tag != e.Tag { // they are unknown, so the copy is for its maker alone
			private := &client.Attr{Mode: 0o600}
			if e.Dir {
				private.Mode = 0o700
			}
			return &client.Entry{Dir: e.Dir, Attr: private}
		}
		at = next
	}
	return at
}

// storedAttr returns what the under-store keeps of an entry that is no link.
func storedAttr(ctx context.Context, c *client.Client, e *client.Entry) (a client.AttrChange, err error) {
	if e.Attr == nil {
		return a, nil
	}
	if a = e.Attr.Known(); a.Mode != nil {
		a.Mode = new(*a.Mode & keptBits(e.Dir))
	}
	if !e.MTime.IsZero() {
		a.MTime = &e.MTime
	}
	if e.Path != "" && mayHaveXattrs(e) {
		if a.Xattrs, err = c.Xattrs(ctx, e.Path); errors.Is(err, errs.Unsupported) {
			err = nil
		}
	}
	return a, err
}

// whileFilled returns the attributes of a new directory, which its owner must be able to fill.
func whileFilled(a client.AttrChange) client.AttrChange {
	if a.MTime, a.Xattrs = nil, nil; a.Mode != nil {
		a.Mode = new(*a.Mode | 0o700)
	}
	return a
}

// finishDir gives a directory that is full the attributes that whileFilled has left out.
func (r *run) finishDir(ctx context.Context, dir string, a client.AttrChange) error {
	rest := client.AttrChange{MTime: a.MTime, Xattrs: a.Xattrs}
	if a.Mode != nil && *a.Mode&0o700 != 0o700 {
		if rest.Mode = a.Mode; attr.OrNone(a.ACL) != "" {
			rest.ACL = a.ACL
		}
	}
	if rest.IsZero() {
		return nil
	}
	_, err := r.client.SetAttr(ctx, dir, "", rest)
	if errors.Is(err, errs.Unsupported) && len(rest.Xattrs) == 0 { // its under-store has attributes=strict
		return nil
	}
	return err
}

// create opens a file for writing. With overLink it replaces a link, where a write would replace what that leads to.
func (r *run) create(ctx context.Context, p string, o client.WriteOptions, overLink bool) (*client.Writer, error) {
	w, err := r.client.OpenWriter(ctx, p, o)
	if !overLink || o.Exclusive || err == nil && (w.Entry() == nil || !w.Entry().IsLink()) {
		return w, err
	}
	if err == nil {
		w.Abort()
	} else if there, missing := r.client.Stat(ctx, p, client.StatOptions{}); missing != nil || !there.IsLink() {
		return nil, err
	}
	if err := r.client.Remove(ctx, p, client.RemoveOptions{}); err != nil {
		return nil, err
	}
	return r.client.OpenWriter(ctx, p, o)
}

// closeWith commits a file together with its attributes.
func closeWith(w *client.Writer, a client.AttrChange) error {
	if err := w.SetAttr(a); err != nil {
		return err
	}
	return w.Close()
}

// localAttr returns the mode, time and extended attributes of a local file. Like cp it takes no ACL along, but it does
// not give the mask to the group.
func localAttr(name string, fi fs.FileInfo) (client.AttrChange, error) {
	st, _ := fi.Sys().(*syscall.Stat_t) // as always on Linux
	get := func(key string) ([]byte, error) {
		return attr.ReadXattr(func(buf []byte) (int, error) { return unix.Getxattr(name, key, buf) })
	}
	acl, _ := get(attr.AccessXattr) // not all file systems have them
	mode := attr.Permissions{Mode: st.Mode & keptBits(fi.IsDir())}.With(attr.Change{ACL: new(attr.ACL(acl))}).Mode
	a := client.AttrChange{Mode: &mode, MTime: new(fi.ModTime()), Xattrs: make(map[string][]byte)}
	keys, err := attr.ReadXattr(func(buf []byte) (int, error) { return unix.Listxattr(name, buf) })
	for key := range strings.SplitSeq(string(keys), "\x00") {
		if err == nil && strings.HasPrefix(key, "user.") && !strings.HasPrefix(key, "user.millrace.") {
			var value []byte
			value, err = get(key)
			a.Xattrs[key] = append([]byte{}, value...) // nil would remove it
		}
	}
	if errors.Is(err, errors.ErrUnsupported) {
		err = nil
	}
	return a, err
}

// firstMode returns the mode of a local copy while it is written.
func firstMode(e *client.Entry) fs.FileMode {
	mode, own := fs.FileMode(0o666), fs.FileMode(0o600)
	if e.Dir {
		mode, own = 0o777, 0o700
	}
	if e.Attr.Has(attr.UnsetMode) {
		mode = fs.FileMode(e.Attr.Mode).Perm() | own
	}
	return mode
}

// unlock lets the owner change a local copy, which an earlier run may have made read-only. If that fails, so does the change.
func unlock(e *client.Entry, name string) {
	if e.Attr.Has(attr.UnsetMode) {
		_ = os.Chmod(name, firstMode(e))
	}
}

// setLocalAttr gives a local file the mode and extended attributes of an entry. A file system without modes is
// good enough for the usual ones.
func setLocalAttr(ctx context.Context, c *client.Client, e *client.Entry, name string) error {
	a, err := storedAttr(ctx, c, e)
	if err != nil {
		return err
	}
	for key, value := range a.Xattrs {
		has, err := attr.ReadXattr(func(buf []byte) (int, error) { return unix.Getxattr(name, key, buf) })
		if err == nil && len(has) > 0 && bytes.Equal(has, value) {
			continue
		}
		unlock(e, name)
		if err := unix.Setxattr(name, key, value, 0); err != nil {
			return fmt.Errorf("its extended attribute %s cannot be set: %w", key, err)
		}
	}
	if a.Mode != nil {
		if err := unix.Chmod(name, *a.Mode); err != nil && !attr.IsUsual(*a.Mode, e.Dir) {
			return fmt.Errorf("its mode %04o cannot be set: %w", *a.Mode, err)
		}
	}
	return nil
}
