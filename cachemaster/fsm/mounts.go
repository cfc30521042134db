package fsm

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/bbolt"

	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/nspath"
)

// mountTable is the under-store mount table.
type mountTable struct{}

func (mountTable) changes(c *Command) []change {
	return slices.Concat(on(c.AddUFS, addUFS), on(c.RemoveUFS, removeUFS), on(c.SetUFS, setUFS))
}

func (mountTable) load(tx *bbolt.Tx, s *State) error {
	return each(tx, tableMounts, func(m Mount) { s.Mounts = append(s.Mounts, m) })
}

func addUFS(s *State, w writer, index uint64, c *AddUFS) Result {
	i, taken := s.mountIndex(c.Path)
	if taken {
		m := s.Mounts[i]
		if m.URI == c.URI && maps.Equal(m.Options, c.Options) {
			return Result{Mount: &m}
		}
		return Result{Err: takenError(m, c.URI)}
	}
	if len(s.Mounts) >= MaxMounts {
		return Result{Err: errs.E(errs.NoSpace, "add under-store", string(c.Path), fmt.Errorf("there are %d under-store mounts, which is the bound", MaxMounts))}
	}
	if err := checkNesting(s, c); err != nil {
		return Result{Err: err}
	}
	id := c.ID
	if _, bound := s.MountByID(id); id == 0 || id > s.LastMountID || bound || c.Native != nil || hasVolume(s, w, id) {
		s.LastMountID++
		id = s.LastMountID
	}
	m := Mount{
		ID: id, Path: c.Path, URI: c.URI, Options: c.Options,
		BlockSize: c.BlockSize, Freshness: c.Freshness, TTLMillis: c.TTLMillis, Changed: index, Native: c.Native, Indexed: c.Indexed,
		CopiesGrow: c.CopiesGrow,
	}
	if n := c.Native; n != nil {
		_ = w.changeTrees(func(t *tree.Tx) error { // which refuses nothing
			t.AddVolume(id, n.TimeNanos, n.UID, n.GID)
			return nil
		})
	}
	if c.Back != nil {
		layOver(w, &m, c.Back)
	}
	s.Mounts = slices.Insert(s.Mounts, i, m)
	s.MountsVersion++
	w.put(tableMounts, string(m.Path), m)
	return Result{Mount: &m}
}

// checkNesting keeps other under-stores out of native ones, whose directories can be renamed
// and are not found by their paths.
func checkNesting(s *State, c *AddUFS) error {
	for _, m := range s.Mounts {
		if m.Native != nil && nspath.Within(string(c.Path), string(m.Path)) || c.Native != nil && nspath.Within(string(m.Path), string(c.Path)) {
			return errs.E(errs.Unsupported, "add under-store", string(c.Path), fmt.Errorf("%s is bound at %s, and nothing can be bound below a native under-store", m.URI, m.Path)).
				WithHint("bind them side by side, or the native one below the other")
		}
	}
	return nil
}

// takenError says that m's path is not free for uri.
func takenError(m Mount, uri string) error {
	if m.URI == uri {
		return errs.E(errs.Exists, "add under-store", string(m.Path), fmt.Errorf("%s is bound here already, with other options", m.URI)).
			WithHint("ufs set changes them")
	}
	return errs.E(errs.Exists, "add under-store", string(m.Path), fmt.Errorf("%s is bound here already, not %s", m.URI, uri))
}

func removeUFS(s *State, w writer, index uint64, c *RemoveUFS) Result {
	i, ok := s.mountIndex(c.Path)
	if !ok {
		return Result{Err: errs.E(errs.NotFound, "remove under-store", string(c.Path), errors.New("no under-store is bound here"))}
	}
	for _, m := range s.Mounts {
		if nspath.StrictlyWithin(string(m.Path), string(c.Path)) {
			return Result{Err: errs.E(errs.NotEmpty, "remove under-store", string(c.Path), fmt.Errorf("%s is bound below it, at %s", m.URI, m.Path)).
				WithHint("remove that first")}
		}
	}
	if err := w.changeTrees(func(t *tree.Tx) error { return t.CheckNoOrigin(s.Mounts[i].ID) }); err != nil {
		return Result{Err: errs.Wrap(err, "remove under-store", string(c.Path))}
	}
	if m := s.Mounts[i]; m.Tree() != nil {
		remove := (*tree.Tx).RemoveVolume
		if m.Back != nil {
			remove = (*tree.Tx).Unbind
		}
		if err := w.changeTrees(func(t *tree.Tx) error { return remove(t, m.ID) }); err != nil {
			return Result{Err: errs.Wrap(err, "remove under-store", string(c.Path))}
		}
	}
	s.Mounts = slices.Delete(s.Mounts, i, i+1)
	s.MountsVersion++
	w.remove(tableMounts, string(c.Path))
	return Result{}
}

// setUFS changes the options of a mount, which keeps its ID, and with it the
// names of all that is cached.
func setUFS(s *State, w writer, index uint64, c *SetUFS) Result {
	const op = "change under-store"
	i, ok := s.mountIndex(c.Path)
	switch {
	case !ok:
		return Result{Err: errs.E(errs.NotFound, op, string(c.Path), errors.New("no under-store is bound here"))}
	case s.Mounts[i].Changed != c.Was:
		return Result{Err: errs.E(errs.Stale, op, string(c.Path), errors.New("it was changed by another call at the same time"))}
	}
	m := s.Mounts[i]
	m.Options, m.Freshness, m.TTLMillis, m.Changed = c.Options, c.Freshness, c.TTLMillis, index
	m.Indexed, m.CopiesGrow = m.Indexed || c.Indexed, c.CopiesGrow
	if c.Back != nil {
		layOver(w, &m, c.Back)
	} else if err := leaveWriteBack(w, &m, c.Uncover); err != nil {
		return Result{Err: errs.Wrap(err, op, string(c.Path))}
	}
	s.Mounts[i] = m
	s.MountsVersion++
	w.put(tableMounts, string(m.Path), m)
	return Result{Mount: &m}
}
