package objstore

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"strings"

	"millrace/internal/errs"
	"millrace/ufs"
)

// Probe implements ufs.Writer.
func (s *Store) Probe(ctx context.Context) (warnings []string, err error) {
	probe := s.tryWriting
	if b, ok := s.bucket.(Prober); ok {
		probe = b.Probe
	}
	if err = ufs.CheckChange(s.cfg.Writable); err == nil {
		warnings, err = probe(ctx)
	}
	return warnings, errs.Wrap(err, "try writing to", s.cfg.URI)
}

func (s *Store) tryWriting(ctx context.Context) (warnings []string, err error) {
	d := ufs.Draft{Path: ufs.TempPrefix + rand.Text(), ID: rand.Text()}
	headers, err := s.properties(d, nil)
	if err == nil {
		_, err = s.put(ctx, d, ufs.Absent, headers, strings.NewReader(""), 0)
	}
	if err != nil {
		return nil, err
	}
	if err := s.deleteObject(ctx, s.cfg.Key(d.Path), Condition{}); err != nil {
		warnings = append(warnings, CannotRemove(err))
	}
	return warnings, nil
}

// CannotRemove is the warning of a probe that could not remove its object.
func CannotRemove(err error) string {
	return fmt.Sprintf("files cannot be removed or renamed, and objects named %s* stay behind: %v", ufs.TempPrefix, err)
}

// Sweep implements ufs.Uploader. Ages are by the server's clock. It also removes the temporary
// objects of processes that were killed.
func (s *Store) Sweep(ctx context.Context) (int, error) {
	const op = "abort old uploads in"
	if err := ufs.CheckChange(s.cfg.Writable); err != nil || s.cfg.AbortAfter == 0 {
		return 0, errs.Wrap(err, op, s.cfg.URI)
	}
	var n int
	var err error
	if b, ok := s.bucket.(Sweeper); ok {
		n, err = b.Sweep(ctx)
	}
	return n, errs.Wrap(cmp.Or(err, s.sweepTemporary(ctx)), op, s.cfg.URI)
}

// sweepTemporary goes on behind an object that it cannot remove.
func (s *Store) sweepTemporary(ctx context.Context) (failed error) {
	for q := (Query{Prefix: s.cfg.Key(ufs.TempPrefix), Delimited: true, Most: s.cfg.PageSize}); ; {
		p, err := s.bucket.List(ctx, q)
		if err != nil {
			return err
		}
		for _, o := range p.Objects {
			if strings.HasPrefix(o.Key, q.Prefix) && p.Now.Sub(o.Modified) >= s.cfg.AbortAfter && ctx.Err() == nil {
				failed = cmp.Or(failed, s.deleteObject(ctx, o.Key, Condition{}))
			}
		}
		if !p.continues(&q) {
			return failed
		}
	}
}
