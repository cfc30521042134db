package edit

import (
	"context"
	"path"
	"strings"

	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Listed is a file of a directory, as a listing has shown it.
type Listed struct{ Name, Tag string }

// RemoveFiles removes files of dir with one request to the under-store, and reports for
// each whether it is known to be gone. Nothing is planned or announced: the caller removes
// the others one by one, and all of them after an error. It is errs.Unsupported where the
// under-store has no such request. See ufs.BatchRemover.
func (e *Editor) RemoveFiles(ctx context.Context, dir string, files []Listed) ([]bool, error) {
	if len(files) > ufs.MaxBatch {
		return nil, errs.Errorf(errs.Invalid, "%d files, at most %d are allowed", len(files), ufs.MaxBatch)
	}
	at, err := e.writable(dir)
	if err != nil {
		return nil, err
	}
	paths, objects := make([]string, len(files)), make([]ufs.Object, len(files))
	for i, f := range files {
		paths[i], objects[i] = path.Join(dir, f.Name), ufs.Object{Path: ufs.Join(at.Path, f.Name), Tag: f.Tag}
		switch {
		case f.Name == "" || strings.Contains(f.Name, "/") || !ufs.ValidPath(f.Name) || namespace.CheckPath(paths[i]) != nil || f.Name == ufs.IndexName:
			return nil, errs.Errorf(errs.Invalid, "%q is no name of a file", f.Name)
		case e.ns.HoldsMounts(paths[i]):
			return nil, errs.Errorf(errs.Busy, "an under-store is bound at or below %s", paths[i])
		}
	}
	return e.providerOf(at.Mount).removeFiles(ctx, at, paths, objects)
}
