package objstore

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"millrace/internal/errs"
	"millrace/ufs"
)

var _ ufs.BatchRemover = (*Store)(nil)

// RemoveFiles implements ufs.BatchRemover.
func (s *Store) RemoveFiles(ctx context.Context, dir string, files []ufs.Object) ([]bool, error) {
	removed, err := s.removeFiles(ctx, dir, files)
	return removed, errs.Wrap(err, "remove files in", s.cfg.Name(dir))
}

func (s *Store) removeFiles(ctx context.Context, dir string, files []ufs.Object) ([]bool, error) {
	if len(files) > ufs.MaxBatch {
		return nil, errs.E(errs.Invalid, "", "", fmt.Errorf("%d files, at most %d are allowed", len(files), ufs.MaxBatch))
	}
	var paths []string
	var objects []Object
	for _, f := range files {
		if err := ufs.CheckChange(s.cfg.Writable, f.Path); err != nil {
			return nil, err
		}
		if above, _ := ufs.Split(f.Path); above != dir {
			return nil, errs.E(errs.Invalid, "", "", fmt.Errorf("%q is not in this directory", f.Path))
		}
		o := Object{Key: s.cfg.Key(f.Path), ETag: f.Tag}
		paths, objects = append(paths, f.Path), append(objects, o)
	}
	removed := make([]bool, len(files))
	if len(objects) == 0 {
		return removed, nil
	}
	var deleted map[string]bool
	err := s.removing(ctx, dir, paths, false, func() (err error) {
		deleted, err = s.deleteMany(ctx, objects)
		return err
	})
	if err != nil {
		return nil, err
	}
	for i, f := range files {
		removed[i] = deleted[s.cfg.Key(f.Path)]
	}
	return removed, nil
}

func (s *Store) deleteMany(ctx context.Context, objects []Object) (map[string]bool, error) {
	if b, ok := s.bucket.(BatchDeleter); ok {
		return b.DeleteMany(ctx, objects)
	}
	deleted := make(map[string]bool, len(objects))
	for i, err := range s.cfg.DeleteEach(ctx, s.bucket, objects) {
		deleted[objects[i].Key] = err == nil // of the others Remove tells why not
	}
	return deleted, ctx.Err()
}

// deletesAtOnce bounds the requests of DeleteEach.
const deletesAtOnce = 16

// DeleteEach deletes versions of objects, each by a request of its own, and returns their errors.
func (c *Config) DeleteEach(ctx context.Context, b Bucket, objects []Object) []error {
	failures := make([]error, len(objects))
	var all errgroup.Group
	all.SetLimit(deletesAtOnce)
	for i, o := range objects {
		all.Go(func() error {
			failures[i] = c.Repeat(ctx, func() error { return b.Delete(ctx, o.Key, Condition{Tag: o.ETag}) }, nil)
			return nil
		})
	}
	_ = all.Wait() // none fails
	return failures
}
