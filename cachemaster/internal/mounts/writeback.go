package mounts

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/attrindex"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/rpcerr"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

func writesBack(options map[string]string) bool { return options[ufs.OptionWrite] == ufs.WriteBack }

// checkWriteBack checks the options of write-back. They may stay when it is turned off.
func checkWriteBack(c *fsm.AddUFS) error {
	if c.URI == ufs.NativeURI && writesBack(c.Options) {
		return errs.Errorf(errs.Invalid, "option write=back: a native under-store has nothing to write back to")
	} else if _, err := ufs.ParseCopies(c.Options); err != nil && c.URI != ufs.NativeURI { // opening a native one checks it
		return errs.E(errs.Invalid, "", "", err)
	}
	return nil
}

func (s *Service) newTree() *fsm.Native {
	return &fsm.Native{Key: []byte(rand.Text()), TimeNanos: s.Clock.Now().UnixNano(), UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
}

// treeOver returns nil without write=back.
func (s *Service) treeOver(options map[string]string) *fsm.Native {
	if !writesBack(options) {
		return nil
	}
	return s.newTree()
}

// leaveWriteMode comes before other options take effect. It has the under-store get what is pending.
func (s *Service) leaveWriteMode(ctx context.Context, store ufs.Store, old fsm.Mount, next *fsm.AddUFS) error {
	if writesBack(next.Options) || old.Options[ufs.OptionWrite] == next.Options[ufs.OptionWrite] {
		return nil
	}
	err := s.Flush(ctx, old)
	if err == nil && old.Back != nil {
		err = s.Store.TreesAtOnce(func(t *tree.Tx) error { return checkKept(t, old, next) })
	}
	if err == nil && old.Back != nil {
		next.Indexed, err = s.findIndex(ctx, store, next)
	}
	return errs.Wrap(err, opSetUFS, string(old.Path))
}

// checkKept refuses to drop a tree in which a name would become another kind of file.
func checkKept(t *tree.Tx, m fsm.Mount, next *fsm.AddUFS) error {
	for k := range t.Keys(m.ID, "", "") {
		if n := t.InodeOf(k); n.Exists() {
			if err := namespace.CheckStorable(m.URI, n.Type(), n.GetLinks() > 1 && ufs.Writable(next.Options)); err != nil {
				return errs.Errorf(errs.Unsupported, "%s: %s", namespace.Absolute(string(m.Path), k.Path()), err.Error()).
					WithHint("remove or replace such names; to have all become plain files, unbind the under-store and bind it again")
			}
		}
	}
	return nil
}

// findIndex reports whether a bucket has an attribute index that the cluster is to use from now on.
func (s *Service) findIndex(ctx context.Context, store ufs.Store, c *fsm.AddUFS) (bool, error) {
	if !ufskind.Of(c.URI).Bucket || c.Options[ufs.OptionIndex] == ufs.IndexOff {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.ProbeTimeout.Std())
	defer cancel()
	switch found, err := attrindex.Find(ctx, store); {
	case namespace.Passing(err):
		return false, &rpcerr.Outside{Err: errs.Wrap(err, "look at under-store", c.URI)}
	case found.Type == 0:
		return false, nil
	}
	return true, nil
}

func warnOfLeaving(old fsm.Mount, next *fsm.AddUFS) []string {
	if !writesBack(old.Options) || writesBack(next.Options) || next.Indexed {
		return nil
	}
	return []string{fmt.Sprintf("without write=back, %s shows only the modes, owners, times and links that its under-store keeps", old.Path)}
}

// Uncover takes its tree from a mount that has write=back no more, if that is empty.
func (s *Service) Uncover(ctx context.Context, m fsm.Mount) error {
	result, err := s.Raft.Apply(ctx, fsm.Command{SetUFS: &fsm.SetUFS{
		Path: m.Path, Was: m.Changed, Options: m.Options, Freshness: m.Freshness, TTLMillis: m.TTLMillis, Uncover: true,
		CopiesGrow: m.CopiesGrow,
	}})
	if err == nil {
		s.invalidateTraits(ctx, m, *result.Mount)
	}
	return err
}
