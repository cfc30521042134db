package ufs

import (
	"context"
	"errors"
	"io"
	"iter"

	"millrace/block"
	"millrace/internal/errs"
)

// watchedStore reports its errors to a Watch.
type watchedStore struct {
	next  Store
	watch *Watch
	mount uint64
}

var _ Store = (*watchedStore)(nil)

// Store returns the store of an under-store mount so that w learns of its errors. A
// nil *Watch returns it as it is.
func (w *Watch) Store(next Store, mount uint64) Store {
	if w == nil {
		return next
	}
	return &watchedStore{next: next, watch: w, mount: mount}
}

// Unwrap returns the store that is watched.
func (s *watchedStore) Unwrap() Store { return s.next }

// Close implements Store.
func (s *watchedStore) Close() error { return s.next.Close() }

// Stat implements Store.
func (s *watchedStore) Stat(ctx context.Context, path string) (Info, error) {
	info, err := s.next.Stat(ctx, path)
	if err == nil && !s.watch.reads {
		s.watch.markServed(s.mount)
	}
	s.report(path, err)
	return info, err
}

// List implements Store.
func (s *watchedStore) List(ctx context.Context, dir string, opts ListOptions) iter.Seq2[Info, error] {
	return func(yield func(Info, error) bool) {
		s.next.List(ctx, dir, opts)(func(info Info, err error) bool {
			s.report(dir, err)
			return yield(info, err)
		})
	}
}

// Read implements Store.
func (s *watchedStore) Read(ctx context.Context, obj Object, e block.Extent) (io.ReadCloser, error) {
	r, err := s.next.Read(ctx, obj, e)
	if err != nil {
		s.report(obj.Path, err)
		return nil, err
	}
	s.watch.markServed(s.mount)
	return &watchedReader{ReadCloser: r, store: s, path: obj.Path}, nil
}

// report passes on an error about a path. A missing or changed name is not a failure of the
// under-store, unless it is the root.
func (s *watchedStore) report(path string, err error) {
	if err != nil && (path == "" || !isAboutName(errs.KindOf(err))) {
		s.watch.Failed(s.mount, err)
	}
}

type watchedReader struct {
	io.ReadCloser

	store    *watchedStore
	path     string
	reported bool
}

// Read reads the next bytes.
func (r *watchedReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if err != nil && !errors.Is(err, io.EOF) && !r.reported {
		r.reported = true
		r.store.report(r.path, err)
	}
	return n, err
}
