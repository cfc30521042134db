package edit

import (
	"context"
	"errors"
	"path"

	"millrace/cachemaster/namespace"
	"millrace/internal/changes"
	"millrace/internal/errs"
	"millrace/internal/fairshare"
	"millrace/ufs"
)

// Open decides whether a file may be written at p, and returns the one that is there; nil
// if there is none. Directories above it may be missing. With fresh the under-store is
// asked. A holder that is not empty wants the name to be free, and reserves it.
func (e *Editor) Open(ctx context.Context, p, holder string, fresh bool) (*namespace.File, error) {
	if _, err := e.writable(p); err != nil {
		return nil, err
	}
	if holder == "" {
		return e.open(ctx, p, false, fresh)
	}
	unlock, err := e.locks.lock(ctx, false, p)
	if err != nil {
		return nil, err
	}
	defer unlock()
	// The reservation comes before the lookup, and Committed goes the other way around, so
	// that of an earlier writer either the reservation or the file is seen.
	renewal := e.reserved.has(p)
	if err := e.reserved.take(p, holder, fairshare.UserIn(ctx)); err != nil {
		return nil, err
	}
	f, err := e.open(ctx, p, true, fresh)
	if err != nil && !(renewal && namespace.Passing(err)) {
		e.reserved.release(p, holder)
	}
	return f, err
}

func (e *Editor) open(ctx context.Context, p string, exclusive, fresh bool) (*namespace.File, error) {
	f, err := e.stat(ctx, p, fresh)
	if !fresh && exists(f.Info) && (exclusive || f.Info.Type == ufs.Dir) {
		f, err = e.stat(ctx, p, true) // nobody is refused because of an old answer
	} else if !fresh && exists(f.Info) && f.Mount.Back != nil { // an upload over another version would be a conflict
		e.ns.Recheck(ctx, p)
		f, err = e.stat(ctx, p, false)
	}
	switch {
	case err != nil:
		return nil, err
	case !exists(f.Info):
		return nil, e.checkAbove(ctx, p, true)
	case exclusive:
		return nil, errs.Exists
	case f.Info.Type == ufs.Dir:
		return nil, errs.IsDir
	case f.Mount.Back == nil && linkOf(e.indexed(ctx, p).Info) != "":
		return nil, errs.Errorf(errs.Unsupported, "it is a symbolic link that write-back has stored").WithHint("write what it leads to, or remove it first")
	}
	e.noteBase(p, path.Dir(p))
	return &f, nil
}

// Unreserve ends the reservation of p if it is the holder's.
func (e *Editor) Unreserve(p, holder string) { e.reserved.release(p, holder) }

// Committed enters that a worker has written files.
func (e *Editor) Committed(paths []string) {
	var dirs []string
	for _, p := range paths {
		dirs = append(dirs, e.dirsChangedBy(p)...)
	}
	e.ns.Wrote(paths, nil)
	e.announce(paths, nil, dirs)
	e.reserved.end(paths...)
}

// Closed tells clients that a directory has lost permissions, so that they ask again who may read what is below it.
func (e *Editor) Closed(dir string) { e.tell(nil, []string{dir}) }

// stat describes p, by the zero File if nothing is there.
func (e *Editor) stat(ctx context.Context, p string, fresh bool) (f namespace.File, err error) {
	if fresh {
		f, err = e.ns.Current(ctx, p)
	} else if at, _ := e.ns.PlaceOf(p); at.Mount.Back == nil {
		f, err = e.ns.StatStored(ctx, p)
	} else {
		f, err = e.ns.Stat(ctx, p, false)
	}
	if errors.Is(err, errs.NotFound) {
		return namespace.File{}, nil
	}
	return f, err
}

// checkAbove refuses a path below a file, and unless mayLack one whose directory is missing.
func (e *Editor) checkAbove(ctx context.Context, p string, mayLack bool) error {
	var missing error
	for dir := range changes.Upward(path.Dir(p)) {
		if e.ns.IsDir(dir) { // Stat would ask a file system for its time after each new file
			e.noteBase(p, dir)
			return missing
		}
		f, err := e.stat(ctx, dir, false)
		if f.Info.Type == ufs.File || err == nil && !exists(f.Info) && !mayLack {
			f, err = e.stat(ctx, dir, true)
		}
		switch {
		case errors.Is(err, errs.Permission): // keys may be good for a prefix alone
			return missing
		case err != nil:
			return err
		case f.Info.Type == ufs.Dir:
			e.noteBase(p, dir)
			return missing
		case f.Info.Type == ufs.File || e.reserved.has(dir):
			return errs.Errorf(errs.NotDir, "%s is not a directory", dir)
		case !mayLack:
			missing = errs.Errorf(errs.NotFound, "there is no directory %s", dir)
		}
	}
	return missing
}
