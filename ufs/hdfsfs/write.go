package hdfsfs

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"strings"
	"syscall"
	"time"

	"github.com/colinmarc/hdfs/v2"

	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

var _ ufs.Writer = (*Store)(nil)

// cleanupTimeout bounds the removal of what a call leaves behind, also when it is canceled.
const cleanupTimeout = 5 * time.Second

// Put implements ufs.Writer.
func (s *Store) Put(ctx context.Context, d ufs.Draft, over string, body io.ReaderAt, size int64) (ufs.Info, error) {
	if err := cmp.Or(s.checkChange(d.Path), ufs.CheckXattrs(d.Attr.Xattrs)); err != nil {
		return ufs.Info{}, s.failChange("write", d.Path, err)
	}
	info, err := s.put(ctx, d, over, body, size)
	return info, s.failChange("write", d.Path, err)
}

func (s *Store) checkChange(path string) error {
	if err := ufs.CheckChange(s.writable, path); err != nil {
		return err
	}
	if !validPath(path) || strings.Contains(path, ":") {
		return errs.E(errs.Invalid, "", "", errors.New("names in HDFS are UTF-8 and have no colon"))
	}
	return nil
}

func tempPath(d ufs.Draft) (string, error) {
	dir, _ := ufs.Split(d.Path)
	name, err := d.TempName()
	return ufs.Join(dir, name), err
}

func (s *Store) put(ctx context.Context, d ufs.Draft, over string, body io.ReaderAt, size int64) (info ufs.Info, err error) {
	tmp, err := tempPath(d)
	if err != nil {
		return info, err
	}
	if over == ufs.Absent {
		if d.Attr.Mode, err = s.prepare(ctx, d.Path, d.Attr, 0o666); err != nil {
			return info, err
		}
	}
	want, err := s.successor(ctx, d, over)
	if err != nil {
		return info, err
	}
	u := &upload{store: s, path: tmp, mode: 0o644, body: s.limiter.Source(ctx, body), size: size, like: want.before}
	if want.Mode != nil {
		u.mode = 0o600 // until it has its owner
	}
	defer func() {
		if err != nil {
			s.discard(ctx, tmp, u.created.GetFileId())
		}
	}()
	if err := u.run(ctx); err != nil {
		return info, err
	}
	s.stamp(ctx, s.path(tmp), d.ID)
	st, err := s.finish(ctx, u, want)
	if err == nil && (st.GetFileId() != u.created.GetFileId() || versionOf(st).length != size) {
		err = fs.ErrNotExist
	}
	if err == nil && over != ufs.Absent { // somebody may have begun to append during the upload
		_, err = s.successor(ctx, d, over)
	}
	if err == nil {
		info, err = s.move(ctx, tmp, st, d.Path, over)
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = errTempGone()
	}
	return info, err
}

// finish sets the attributes of an uploaded file, and describes it.
func (s *Store) finish(ctx context.Context, u *upload, want wanted) (*hdfs.FileStatus, error) {
	// The default ACL of the directory is for new files, not for new versions.
	if want.before != nil && (len(want.acl) > 0 || hasACL(u.created)) {
		if err := s.setACL(ctx, u.path, want.acl); err != nil {
			return nil, err
		}
	}
	return s.apply(ctx, u.path, want)
}

// successor returns the attributes of the version that d makes in place of over.
func (s *Store) successor(ctx context.Context, d ufs.Draft, over string) (wanted, error) {
	want := wanted{Change: d.Attr, isNew: true}
	old, err := s.status(ctx, d.Path, extras{located: true})
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return want, ufs.CheckVersion(ufs.Absent, over)
	case err != nil:
		return want, err
	case old.GetFileType() == isDir:
		return want, errs.IsDir
	}
	if err := ufs.CheckVersion(tagOf(old), over); err != nil {
		return want, err
	}
	if old.GetLocations().GetUnderConstruction() { // its tag does not tell what was appended
		return want, errs.E(errs.Busy, "", "", errors.New("another program has the file open for writing"))
	}
	want.Mode, want.before = cmp.Or(want.Mode, new(modeOf(old))), old
	if want.acl, err = s.acl(ctx, d.Path, old); err == nil {
		want.Xattrs, err = s.xattrs(ctx, d.Path, ufs.IsUserXattr)
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = ufs.CheckVersion(ufs.Absent, over)
	}
	want.Change = want.Then(d.Attr)
	return want, err
}

// Current implements ufs.Writer.
func (s *Store) Current(ctx context.Context, path string) (ufs.Info, string, error) {
	info, err := s.Stat(ctx, path)
	for err == nil {
		if info.Type == ufs.Dir {
			return ufs.Info{}, "", errs.E(errs.IsDir, "stat", s.uri(path), nil)
		}
		kept, unread := s.xattrs(ctx, path, func(name string) bool { return name == ufs.DraftXattr })
		before := info.Tag
		if info, err = s.Stat(ctx, path); err == nil && info.Tag == before {
			if errors.Is(unread, fs.ErrPermission) {
				unread = nil
			}
			return info, string(kept[ufs.DraftXattr]), s.failChange("stat", path, unread)
		}
	}
	return ufs.Info{}, "", err
}

// Abandon implements ufs.Writer.
func (s *Store) Abandon(ctx context.Context, d ufs.Draft) error {
	tmp, err := tempPath(d)
	if err = cmp.Or(s.checkChange(d.Path), err); err == nil {
		err = s.unlink(ctx, tmp)
	}
	return s.failChange("abandon", d.Path, err)
}

// unlink removes something hidden, if it is there.
func (s *Store) unlink(ctx context.Context, path string) error {
	err := s.nameNode.call(ctx, ufs.OpDelete, extras{}, func(c *hdfs.Client) error { return c.Remove(s.path(path)) })
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// discard removes something hidden if it has this ID, or any for 0, also when ctx has
// ended. What it cannot remove goes with its directory.
func (s *Store) discard(ctx context.Context, path string, fileID uint64) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	if st, err := s.status(ctx, path, extras{}); err == nil && (fileID == 0 || st.GetFileId() == fileID) {
		_ = s.unlink(ctx, path)
	}
}

// Probe implements ufs.Writer.
func (s *Store) Probe(ctx context.Context) (warnings []string, err error) {
	const op = "try writing to"
	d := ufs.Draft{Path: ufs.TempPrefix + rand.Text(), ID: rand.Text()}
	if err = ufs.CheckChange(s.writable); err == nil {
		_, err = s.put(ctx, d, ufs.Absent, strings.NewReader("\n"), 1)
	}
	if err != nil {
		return nil, s.failChange(op, "", err)
	}
	defer s.discard(ctx, d.Path, 0)
	_, id, err := s.Current(ctx, d.Path)
	if err == nil && id != d.ID {
		warnings = append(warnings, "HDFS keeps no extended attributes: a worker that is killed during a close cannot tell afterwards whether it succeeded")
	}
	return warnings, err
}

// statusOf describes name. The status is nil with any error.
func statusOf(c *hdfs.Client, name string) (*hdfs.FileStatus, error) {
	fi, err := c.Stat(name)
	if err != nil {
		return nil, err
	}
	st, _ := fi.Sys().(*hdfs.FileStatus)
	return st, nil
}

// tagOf returns the tag of a file, and ufs.Absent for a directory or nil.
func tagOf(st *hdfs.FileStatus) string {
	if st == nil || st.GetFileType() == isDir {
		return ufs.Absent
	}
	return versionOf(st).tag()
}

// failChange is fail for the errors of changes. Nil stays nil.
func (s *Store) failChange(op, path string, err error) error {
	if err == nil {
		return nil
	}
	failure := s.fail(op, path, err)
	if e, ok := errors.AsType[*errs.Error](failure); ok {
		e.Kind = cmp.Or(kindOfChange(err), e.Kind)
		if errors.Is(err, ufs.ErrUnconfirmed) && !errors.Is(e, ufs.ErrUnconfirmed) { // fail keeps only the library's cause
			e.Err = backend.Unconfirmed(e.Err)
		}
	}
	return failure
}

// kindOfChange returns what an error means to a writer, or errs.Unknown if that is the
// same as to a reader.
func kindOfChange(err error) errs.Kind {
	var remote hdfs.Error
	switch {
	case errors.Is(err, syscall.ENOTEMPTY):
		return errs.NotEmpty
	case errors.Is(err, syscall.ENOTDIR):
		return errs.NotDir
	case errors.Is(err, hdfs.ErrErasureCoded):
		return errs.Unsupported
	case errors.Is(err, fs.ErrInvalid):
		return errs.Invalid
	case !errors.As(err, &remote):
		return errs.Unknown
	}
	name := remote.Exception()
	switch name[strings.LastIndexAny(name, ".$")+1:] {
	case "DSQuotaExceededException", "NSQuotaExceededException", "QuotaByStorageTypeExceededException", "MaxDirectoryItemsExceededException":
		return errs.NoSpace
	case "ParentNotDirectoryException":
		return errs.NotDir
	case "InvalidPathException", "PathComponentTooLongException":
		return errs.Invalid
	case "SnapshotAccessControlException":
		return errs.ReadOnly
	case "UnknownCryptoProtocolVersionException": // in an encryption zone
		return errs.Unsupported
	case "AlreadyBeingCreatedException":
		return errs.Busy
	}
	switch message := remote.Message(); { // of a plain IOException
	case strings.HasPrefix(message, "rename destination directory is not empty"):
		return errs.NotEmpty
	case strings.Contains(message, "dfs.namenode.xattrs.enabled"), strings.Contains(message, "dfs.namenode.acls.enabled"):
		return errs.Unsupported
	case strings.Contains(message, "can't be moved"), strings.Contains(message, "no eligible destination in the same namespace"):
		return errs.CrossStore // between encryption zones, or clusters behind a Router
	default:
		return errs.Unknown
	}
}
