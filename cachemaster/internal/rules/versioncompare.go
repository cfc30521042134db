package rules

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/ufs"
)

// maxUncachedRun is after how many listed files in a row that the worker does not have,
// single lookups cost less than listing on. It is one page of S3.
const maxUncachedRun = 1000

// comparison compares one answer of a worker with the under-store; see versionCheck.
// A listing can confirm a version. Only a lookup outdates one, since listings omit what
// they cannot show.
type comparison struct {
	ns      *namespace.Namespace
	mount   fsm.Mount
	lookups chan struct{} // a semaphore

	marks   api.MarkVersionsRequest
	refused error // a lookup that the under-store has refused
}

func (v *comparison) pathOf(f *api.FileVersions) string {
	return namespace.Absolute(string(v.mount.Path), string(f.GetPath()))
}

// list compares files, which are in order and come after a path, with a listing of their
// tree. It returns those with versions that the listing does not confirm.
func (v *comparison) list(ctx context.Context, tree, after string, files []*api.FileVersions) (unconfirmed []*api.FileVersions, _ error) {
	if len(files) == 0 {
		return nil, nil
	}
	root, uncached := string(v.mount.Path), 0
	if after != "" {
		after = namespace.Absolute(root, after)
	}
	for listed, err := range v.ns.FilesAt(ctx, namespace.Absolute(root, tree), after, false, func(ufs.LeftOut) {}) {
		if namespace.Passing(err) {
			return nil, err
		}
		if uncached++; err != nil || uncached > maxUncachedRun {
			break
		}
		for ; len(files) > 0 && v.pathOf(files[0]) <= listed.Path; files = files[1:] {
			if v.pathOf(files[0]) == listed.Path {
				uncached, files[0].FileIds = 0, v.confirm(&listed, files[0].GetFileIds())
			}
			unconfirmed = append(unconfirmed, files[0])
		}
		if len(files) == 0 {
			break
		}
	}
	return slices.DeleteFunc(append(unconfirmed, files...), func(f *api.FileVersions) bool { return len(f.GetFileIds()) == 0 }), nil
}

// confirm marks the version of a file as current, and returns the other ones among ids.
func (v *comparison) confirm(f *namespace.File, ids [][]byte) [][]byte {
	current := v.ns.Ticket(f).FileID
	v.marks.Current = append(v.marks.Current, current[:])
	return slices.DeleteFunc(ids, func(id []byte) bool { return bytes.Equal(id, current[:]) })
}

// lookUp asks the under-store about each file. One that it refuses to show stays as it
// is; while it is away, all do.
func (v *comparison) lookUp(ctx context.Context, files []*api.FileVersions) error {
	var mu sync.Mutex
	g, ctx := errgroup.WithContext(ctx)
	for _, f := range files {
		select {
		case v.lookups <- struct{}{}:
		case <-ctx.Done():
			return errors.Join(g.Wait(), ctx.Err())
		}
		g.Go(func() error {
			defer func() { <-v.lookups }()
			found, err := v.ns.Current(ctx, v.pathOf(f))
			mu.Lock()
			defer mu.Unlock()
			switch {
			case namespace.Passing(err):
				return err
			case err == nil && found.Info.Type == ufs.File:
				v.marks.Outdated = append(v.marks.Outdated, v.confirm(&found, f.GetFileIds())...)
			case err == nil, errors.Is(err, errs.NotFound), errors.Is(err, errs.NotDir):
				v.marks.Outdated = append(v.marks.Outdated, f.GetFileIds()...)
			default:
				v.refused = err
			}
			return nil
		})
	}
	return g.Wait()
}
