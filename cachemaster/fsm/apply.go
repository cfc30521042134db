package fsm

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.etcd.io/bbolt"

	"millrace/internal/errs"
	"millrace/internal/feature"
)

// Bounds of the replicated state.
const (
	MaxMounts       = 1000
	MaxWorkers      = 10_000
	MaxOpenJobs     = 1000 // jobs that are not final
	FinishedHistory = 100  // final jobs that are kept
)

// Result is the answer to a command. Exactly one of Err and the fields that
// belong to the command is set; a command without an answer of its own leaves
// all of them empty.
type Result struct {
	Err   error  `json:"-"`
	Mount *Mount `json:"mount,omitempty"` // of AddUFS and SetUFS
	JobID string `json:"job_id,omitempty"`
	Index uint64 `json:"index,omitempty"` // of the entry, for PostNotice and ChangeRule
}

// writer is where apply puts what it changes, beside the state itself.
type writer interface {
	put(table, key string, v any)
	remove(table, key string)
	// update is for tables that are in the file alone.
	update(change func(*bbolt.Tx) error)
}

// apply applies one command to s, which is changed only if the answer has no
// error.
func apply(s *State, w writer, index uint64, c *Command) Result {
	switch {
	case c.Bootstrap != nil:
		if s.ClusterID == "" {
			s.ClusterID = c.Bootstrap.ClusterID
		}
		return Result{}
	case c.RegisterMaster != nil:
		m := *c.RegisterMaster
		s.Masters[m.ID] = m
		w.put(tableMasters, m.ID, m)
		return Result{}
	case c.RemoveMaster != nil:
		delete(s.Masters, c.RemoveMaster.ID)
		w.remove(tableMasters, c.RemoveMaster.ID)
		return Result{}
	case c.AddUFS != nil:
		return addUFS(s, w, index, c.AddUFS)
	case c.RemoveUFS != nil:
		return removeUFS(s, w, index, c.RemoveUFS)
	case c.RegisterWorker != nil:
		return registerWorker(s, w, c.RegisterWorker)
	case c.DrainWorker != nil:
		return drainWorker(s, w, c.DrainWorker)
	case c.ForgetWorker != nil:
		return forgetWorker(s, w, c.ForgetWorker)
	case c.SubmitJob != nil:
		return submitJob(s, w, index, c.SubmitJob)
	case c.ProgressJob != nil:
		return progressJob(s, w, index, c.ProgressJob)
	default:
		return applyFeature(s, w, index, c)
	}
}

// applyFeature is apply for the commands that came with features.
func applyFeature(s *State, w writer, index uint64, c *Command) Result {
	switch {
	case c.UseFeature != nil:
		return useFeature(s, c.UseFeature)
	case c.SetUFS != nil:
		return setUFS(s, w, index, c.SetUFS)
	case c.PostNotice != nil:
		return postNotice(s, w, index, c.PostNotice)
	case c.ChangeRule != nil:
		return changeRule(s, w, index, c.ChangeRule)
	case c.SetJob != nil:
		return setJob(s, w, index, c.SetJob)
	case c.MarkSchedule != nil:
		return markSchedule(s, w, index, c.MarkSchedule)
	case c.RunSchedule != nil:
		return runSchedule(s, w, index, c.RunSchedule)
	case c.RemoveSchedule != nil:
		return removeSchedule(s, w, index, c.RemoveSchedule)
	case c.SetGrant != nil:
		return setGrant(s, w, c.SetGrant)
	case c.CreateToken != nil:
		return createToken(s, w, c.CreateToken)
	case c.RevokeToken != nil:
		return revokeToken(s, w, c.RevokeToken)
	case c.SetDirTimes != nil:
		return setDirTimes(s, w, c.SetDirTimes)
	default:
		return Result{Err: errs.E(errs.Internal, "apply", "", errors.New("empty command"))}
	}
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
		if Below(string(m.Path), string(c.Path)) && m.Path != c.Path {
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

// Below reports whether path is dir or lies below it. Both are clean.
func Below(path, dir string) bool {
	return dir == "/" || path == dir || (strings.HasPrefix(path, dir) && path[len(dir)] == '/')
}
