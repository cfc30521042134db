package upload

import (
	"context"
	"errors"
	"sync/atomic"
	"syscall"

	"millrace/api"
	"millrace/cacheworker/internal/sender"
	"millrace/internal/errs"
	"millrace/ufs"
)

// errInTheWay says that a directory has the key, or something else one of its parents.
var errInTheWay = errs.E(errs.IsDir, "", "", nil)

// attempt brings one key to a state.
type attempt struct {
	s        *Service
	r        *api.UploadRequest
	key      string
	over     string // the version that the key is to have; Absent once the attempt has removed it
	transfer *sender.Transfer

	Target
	writer ufs.Writer
	attrs  ufs.Attributes // nil if the store keeps none

	touched    bool                  // the key may have changed, or may yet
	unreadable atomic.Pointer[error] // why the file's bytes cannot be read
}

func (a *attempt) run(ctx context.Context) *api.UploadReply {
	release, err := a.prepare(ctx)
	if err != nil { // it is no refusal by the under-store, whatever its kind is
		return failure(errs.Errorf(errs.Unavailable, "%s", err.Error()), false)
	}
	defer release()
	stored, err := a.change(ctx)
	if err == nil {
		return &api.UploadReply{Stored: stored}
	}
	if cause := a.unreadable.Load(); cause != nil {
		if err = *cause; errors.Is(err, errSourceGone) && !a.touched {
			return &api.UploadReply{SourceGone: true}
		}
	} else if isConflict(err) {
		var found *api.StoredObject
		if found, err = a.explain(ctx, err); err == nil {
			return &api.UploadReply{Found: found}
		}
	}
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return failure(err, a.touched)
}

func (a *attempt) prepare(ctx context.Context) (release func(), err error) {
	a.Target, release, err = a.s.cfg.Open(ctx, a.r.GetVolume())
	if err != nil {
		return nil, err
	}
	var writable bool
	a.attrs, _ = ufs.As[ufs.Attributes](a.Store)
	if a.writer, writable = ufs.As[ufs.Writer](a.Store); !writable {
		release()
		return nil, errors.New("this kind of under-store cannot be written")
	}
	return release, nil
}

// copyUp saves the bytes of the recorded version, which a file with another name is read from.
func (a *attempt) copyUp(ctx context.Context) error {
	if a.r.GetCopyUp() == nil {
		return nil
	}
	// If the object is gone, a read would wait for the outcome of this very attempt.
	if err := a.compare(ctx); err != nil {
		return err
	}
	defer a.transfer.Pause()()
	if err := a.s.cfg.Tree.CopyUp(ctx, a.r.GetCopyUp()); err != nil && !errors.Is(err, errs.Stale) {
		return readFailure(err, true)
	}
	return nil
}

// change returns what the key has afterwards.
func (a *attempt) change(ctx context.Context) (*api.StoredObject, error) {
	if err := a.copyUp(ctx); err != nil {
		return nil, err
	}
	switch linked, err := a.belowLink(ctx); {
	case err != nil:
		return nil, err
	case linked && a.r.GetRemove():
		return a.object(ufs.Absent, 0, ""), nil
	case linked:
		return nil, errInTheWay
	case a.r.GetRemove():
		return a.object(ufs.Absent, 0, ""), a.remove(ctx)
	case a.r.GetType() == syscall.S_IFDIR:
		return a.object(ufs.DirVersion, 0, ""), a.mkdir(ctx)
	case a.r.GetType() == syscall.S_IFLNK && a.Links:
		if err := a.symlink(ctx); !errors.Is(err, errs.Unsupported) {
			return a.object(ufs.LinkVersion(string(a.r.GetTarget())), 0, ""), err
		}
	}
	info, err := a.putFile(ctx)
	return a.object(info.Tag, info.Size, a.r.GetId()), err
}

func (a *attempt) object(tag string, size int64, draft string) *api.StoredObject {
	return &api.StoredObject{Path: []byte(a.key), Tag: []byte(tag), Size: size, Draft: draft}
}

// note returns the error of a request that changes the key, and notes if that may have happened.
func (a *attempt) note(ctx context.Context, err error) error {
	a.touched = a.touched || sender.Unconfirmed(ctx, err)
	return err
}

func isConflict(err error) bool {
	kind := errs.KindOf(err)
	return kind == errs.Stale || kind == errs.Exists || kind == errs.IsDir || kind == errs.NotDir || kind == errs.NotEmpty
}

// explain returns what the key has in place of the recorded version, which a request has failed for.
func (a *attempt) explain(ctx context.Context, cause error) (*api.StoredObject, error) {
	if errors.Is(cause, errInTheWay) {
		return a.object(ufs.DirVersion, 0, ""), nil
	}
	found, err := a.look(ctx)
	switch tag := string(found.GetTag()); {
	case err != nil:
		return nil, err
	case tag == ufs.Absent && (errors.Is(cause, errs.IsDir) || errors.Is(cause, errs.NotDir)):
		return a.object(ufs.DirVersion, 0, ""), nil
	case tag == a.over:
		return nil, errs.Errorf(errs.Stale, "the key was changed for a moment: %s", cause.Error())
	}
	return found, nil
}

// look returns what the key has. An object store shows no directory here.
func (a *attempt) look(ctx context.Context) (*api.StoredObject, error) {
	a.transfer.Advance()
	info, draft, err := a.writer.Current(ctx, a.key)
	if errors.Is(err, errs.IsDir) {
		if info, err = (ufs.Info{Type: ufs.Dir}), nil; a.Links {
			info, err = a.Store.Stat(ctx, a.key)
		}
	}
	switch {
	case errors.Is(err, errs.NotFound), errors.Is(err, errs.NotDir):
		return a.object(ufs.Absent, 0, ""), nil
	case err != nil:
		return nil, err
	case ufs.IsLinkVersion(info.Version()):
		return a.object(info.Version(), 0, ""), nil
	}
	return a.object(info.Version(), info.Size, draft), nil
}

// belowLink reports whether a parent of the key is a symbolic link, which the store would follow.
func (a *attempt) belowLink(ctx context.Context) (bool, error) {
	if !a.Links {
		return false, nil
	}
	a.transfer.Advance()
	for i := range len(a.key) {
		if a.key[i] != '/' {
			continue
		}
		switch info, err := a.Store.Stat(ctx, a.key[:i]); {
		case errors.Is(err, errs.NotFound):
			return false, nil
		case err != nil || ufs.IsLinkVersion(info.Version()):
			return true, err
		}
	}
	return false, nil
}
