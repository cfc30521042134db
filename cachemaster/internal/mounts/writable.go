package mounts

import (
	"context"
	"errors"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/internal/errs"
	"millrace/internal/rpcerr"
	"millrace/ufs"
)

const (
	// The first sweep comes early, since a leader need not last for an hour.
	firstSweep = time.Minute
	sweepEvery = time.Hour
	// sweepTimeout keeps one under-store from holding up the sweeps of the others.
	sweepTimeout = 10 * time.Minute
)

// WritablePaths returns where under-stores with write=through are bound.
func WritablePaths(st *fsm.State) (paths []string) {
	for _, mount := range st.Mounts {
		if ufs.Writable(mount.Options) {
			paths = append(paths, string(mount.Path))
		}
	}
	return paths
}

// probeWrites tries out an under-store that is to have write=through, and returns what
// its users should know.
func (s *Service) probeWrites(ctx context.Context, store ufs.Store, c *fsm.AddUFS) (warnings []string, err error) {
	const op = "write to under-store"
	if !ufs.Writable(c.Options) || c.URI == ufs.NativeURI {
		return nil, nil
	}
	w, ok := ufs.As[ufs.Writer](store)
	if !ok {
		return nil, errs.E(errs.Unsupported, op, c.URI, errors.New("this kind of under-store can only be read"))
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.UFSTimeout)
	defer cancel()
	if warnings, err = w.Probe(ctx); err != nil {
		failure := errs.E(errs.KindOf(err), op, c.URI, err)
		if failure.Kind == errs.Permission {
			failure.Hint = "write=through needs the right to create and delete files, on masters and workers"
		}
		return nil, &rpcerr.Outside{Err: failure}
	}
	for i, text := range warnings {
		warnings[i] = convert.Reason(text)
	}
	return warnings, nil
}

// SweepUploads aborts the uploads that crashes left behind, until ctx ends. This master leads.
func (s *Service) SweepUploads(ctx context.Context) {
	for pause := firstSweep; ; pause = sweepEvery {
		for rebound := s.MountsChanged.Next(); len(WritablePaths(s.Raft.State())) == 0; rebound = s.MountsChanged.Next() {
			select {
			case <-rebound:
			case <-ctx.Done():
				return
			}
		}
		if await.Sleep(ctx, s.Clock, pause) != nil {
			return
		}
		for _, mount := range s.Raft.State().Mounts {
			switch n, err := s.sweep(ctx, mount); {
			case err != nil && ctx.Err() == nil:
				s.Log.WarnContext(ctx, "abandoned uploads were not aborted; it is tried again in an hour", "path", string(mount.Path), "error", err)
			case n > 0:
				s.Log.InfoContext(ctx, "aborted abandoned uploads", "path", string(mount.Path), "uploads", n)
			}
		}
	}
}

func (s *Service) sweep(ctx context.Context, mount fsm.Mount) (int, error) {
	if !ufs.Writable(mount.Options) {
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, sweepTimeout)
	defer cancel()
	store, release, err := s.Stores.Use(ctx, mount)
	if err != nil {
		return 0, err
	}
	defer release()
	if u, ok := ufs.As[ufs.Uploader](store); ok {
		return u.Sweep(ctx)
	}
	return 0, nil
}
