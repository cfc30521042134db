package fsm

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/bbolt"

	"millrace/internal/errs"
	"millrace/internal/feature"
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
	if c.ID != 0 && !s.Uses(feature.RebindUFS) {
		return Result{Err: errs.E(errs.Internal, "add under-store", string(c.Path), fmt.Errorf("the feature %s was not announced", feature.RebindUFS))}
	}
	id := c.ID
	if _, bound := s.MountByID(id); id == 0 || id > s.LastMountID || bound {
		s.LastMountID++
		id = s.LastMountID
	}
	m := Mount{
		ID: id, Path: c.Path, URI: c.URI, Options: c.Options,
		BlockSize: c.BlockSize, Freshness: c.Freshness, TTLMillis: c.TTLMillis, Changed: index,
	}
	s.Mounts = slices.Insert(s.Mounts, i, m)
	s.MountsVersion++
	s.InvalidatedIndex = index
	w.put(tableMounts, string(m.Path), m)
	return Result{Mount: &m}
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
	s.Mounts = slices.Delete(s.Mounts, i, i+1)
	s.MountsVersion++
	s.InvalidatedIndex = index
	w.remove(tableMounts, string(c.Path))
	return Result{}
}

// setUFS changes the options of a mount, which keeps its ID, and with it the
// names of all that is cached.
func setUFS(s *State, w writer, index uint64, c *SetUFS) Result {
	const op = "change under-store"
	i, ok := s.mountIndex(c.Path)
	switch {
	case !s.Uses(feature.SetUFS):
		return Result{Err: errs.E(errs.Internal, op, string(c.Path), fmt.Errorf("the feature %s was not announced", feature.SetUFS))}
	case !ok:
		return Result{Err: errs.E(errs.NotFound, op, string(c.Path), errors.New("no under-store is bound here"))}
	case s.Mounts[i].Changed != c.Was:
		return Result{Err: errs.E(errs.Stale, op, string(c.Path), errors.New("it was changed by another call at the same time"))}
	}
	m := s.Mounts[i]
	m.Options, m.Freshness, m.TTLMillis, m.Changed = c.Options, c.Freshness, c.TTLMillis, index
	s.Mounts[i] = m
	s.MountsVersion++
	s.InvalidatedIndex = index
	w.put(tableMounts, string(m.Path), m)
	return Result{Mount: &m}
}
