package mounts

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/size"
	"millrace/ufs"
)

const opSetUFS = "change under-store"

// SetUFS implements api.UFSServiceServer. The new options are tried before they
// are committed: those that do not work would take the under-store from every
// reader.
func (s *Service) SetUFS(ctx context.Context, r *api.SetUFSRequest) (*api.SetUFSReply, error) {
	p := string(r.GetPath())
	if err := s.Raft.Confirm(ctx); err != nil {
		return nil, err
	}
	if err := namespace.CheckPath(p); err != nil {
		return nil, err
	}
	// The options of now may be others than those that a call whose answer was
	// lost began with.
	done, answered, err := s.Store.Answered(fsm.Command{Key: r.GetIdempotencyKey(), SetUFS: &fsm.SetUFS{}})
	if err != nil {
		return nil, err
	}
	mount := done.Mount
	var warnings []string
	if !answered {
		if mount, warnings, err = s.setUFS(ctx, p, r.GetOptions(), r.GetIdempotencyKey()); err != nil {
			return nil, err
		}
	}
	behind := s.Members.AwaitMounts(ctx, s.Raft.State().MountsVersion)
	return &api.SetUFSReply{Mount: convert.Mount(mount), Behind: behind, Warnings: warnings}, nil
}

// setUFS changes options of the mount at p, over again if somebody else changes
// it at the same time.
func (s *Service) setUFS(ctx context.Context, p string, changes map[string]string, key string) (_ *fsm.Mount, warnings []string, _ error) {
	for {
		st := s.Raft.State()
		i := slices.IndexFunc(st.Mounts, func(m fsm.Mount) bool { return string(m.Path) == p })
		if i < 0 {
			return nil, nil, errs.E(errs.NotFound, opSetUFS, p, errors.New("no under-store is bound here")).
				WithHint("ufs ls lists those that are")
		}
		old := st.Mounts[i]
		next, err := changedOptions(s.cfg, old, changes)
		if err != nil {
			return nil, nil, err
		}
		next.CopiesGrow = old.CopiesGrow && changes[ufs.OptionCopies] == ""
		ofCopies := s.chooseCopies(next)
		if maps.Equal(next.Options, old.Options) && next.CopiesGrow == old.CopiesGrow {
			return &old, nil, nil
		}
		store, err := s.tryOptions(ctx, old, next)
		if err != nil {
			return nil, nil, err
		}
		if !ufs.Writable(old.Options) || !maps.Equal(driverOptions(old.Options), driverOptions(next.Options)) {
			if warnings, err = s.probeWrites(ctx, store, next); err != nil {
				return nil, nil, errors.Join(err, store.Close())
			}
		}
		var result fsm.Result
		if err = s.leaveWriteMode(ctx, store, old, next); err == nil {
			result, err = s.Raft.Apply(ctx, fsm.Command{Key: key, SetUFS: &fsm.SetUFS{
				Path: old.Path, Was: old.Changed, Options: next.Options, Freshness: next.Freshness, TTLMillis: next.TTLMillis,
				Back: s.treeOver(next.Options), Indexed: next.Indexed, CopiesGrow: next.CopiesGrow,
			}})
		}
		if err == nil {
			s.Stores.Adopt(s.Raft.State, *result.Mount, store)
			s.invalidateTraits(ctx, old, *result.Mount)
			return result.Mount, slices.Concat(warnings, ofCopies, warnOfLeaving(old, next)), nil
		}
		err = errors.Join(err, store.Close())
		if !errors.Is(err, errs.Stale) || ctx.Err() != nil {
			return nil, nil, err
		}
	}
}

// invalidateTraits follows a change of what the entries that mounts keep say of their under-store.
func (s *Service) invalidateTraits(ctx context.Context, old, now fsm.Mount) {
	if ufs.Writable(old.Options) != ufs.Writable(now.Options) || namespace.StrictAttr(old) != namespace.StrictAttr(now) || (old.Back == nil) != (now.Back == nil) ||
		old.Options[ufs.OptionIndex] != now.Options[ufs.OptionIndex] {
		s.Invalidate(ctx, string(now.Path))
	}
}

// changedOptions returns what old would be with other options. An empty value
// removes one.
func changedOptions(cfg Config, old fsm.Mount, changes map[string]string) (*fsm.AddUFS, error) {
	options := maps.Clone(old.Options)
	if options == nil {
		options = make(map[string]string)
	}
	for key, value := range changes {
		switch {
		case key == ufs.OptionBlockSize:
			if n, err := size.ParseBytes(value); err != nil || int64(n) != old.BlockSize {
				return nil, errs.E(errs.Invalid, opSetUFS, string(old.Path), fmt.Errorf(
					"%s stays %s: the names of all cached pages are made with it", key, size.Bytes(old.BlockSize))).
					WithHint("bind the under-store again to change it, which begins with an empty cache: ufs rm, then ufs add")
			}
		case key == ufs.OptionCopies && value == "": // nothing lowers it unasked
		case value == "":
			delete(options, key)
		default:
			options[key] = value
		}
	}
	// What was never said stays as it was, whatever the configuration says now.
	cfg.BlockSize = size.Bytes(old.BlockSize)
	if _, said := old.Options[ufs.OptionTTL]; !said {
		cfg.FreshnessTTL = time.Duration(old.TTLMillis) * time.Millisecond
	}
	return parseMount(cfg, opSetUFS, string(old.Path), old.URI, options)
}

// tryOptions opens an under-store with other options, and probes it if they are
// about how it is reached. The caller closes it.
func (s *Service) tryOptions(ctx context.Context, old fsm.Mount, next *fsm.AddUFS) (ufs.Store, error) {
	store, err := s.Stores.Open(ctx, next.URI, next.Options)
	if err != nil {
		return nil, errs.Wrap(err, opSetUFS, string(next.Path))
	}
	if maps.Equal(driverOptions(old.Options), driverOptions(next.Options)) {
		return store, nil
	}
	if err := s.checkReachable(ctx, store, next); err != nil {
		err = errs.E(errs.KindOf(err), opSetUFS, string(next.Path), err).
			WithHint("nothing was changed: the under-store does not answer with these options")
		return nil, errors.Join(err, store.Close())
	}
	return store, nil
}

// driverOptions returns the options that only a kind of under-store has.
func driverOptions(options map[string]string) map[string]string {
	own := maps.Clone(options)
	maps.DeleteFunc(own, func(key, _ string) bool { return slices.Contains(ufs.GenericOptions(), key) })
	return own
}
