package mounts

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/internal/members"
	"millrace/internal/errs"
)

const (
	// checkTimeout bounds how long one worker probes under-stores.
	checkTimeout = 20 * time.Second
	// maxChecks bounds the under-stores that are probed at a time.
	maxChecks = 8
)

// Paths returns where the under-stores are bound, by the IDs of their mounts.
func Paths(st *fsm.State) map[uint64]string {
	paths := make(map[uint64]string, len(st.Mounts))
	for i := range st.Mounts {
		paths[st.Mounts[i].ID] = string(st.Mounts[i].Path)
	}
	return paths
}

// Errors returns the recent under-store errors of this master and of the live workers,
// sorted together with those of the leader.
func (s *Service) Errors(leaders []*api.UFSTrouble) []*api.UFSTrouble {
	list := append(s.OwnErrors(), leaders...)
	for worker, said := range s.Members.UFSErrors() {
		list = append(list, s.named(said, worker)...)
	}
	sortErrors(list)
	return list
}

// OwnErrors returns the recent under-store errors of this master.
func (s *Service) OwnErrors() (list []*api.UFSTrouble) {
	for _, h := range s.Watch.Health() {
		if h.Trouble != nil && len(list) < members.MaxUFSErrors {
			list = append(list, s.ownError(h.Mount, h.Trouble, h.Since))
		}
	}
	return list
}

func (s *Service) ownError(mount uint64, err error, since time.Time) *api.UFSTrouble {
	at, _ := s.Raft.State().MountByID(mount)
	return &api.UFSTrouble{
		MountId: mount, Mount: []byte(at.Path), Member: s.Raft.ID(),
		Kind: uint32(errs.KindOf(err)), Reason: convert.Reason(err.Error()), SinceMs: since.UnixMilli(),
	}
}

// named returns what a worker said of under-stores that are still bound, with its ID
// and their paths.
func (s *Service) named(said []*api.UFSTrouble, worker string) (list []*api.UFSTrouble) {
	st := s.Raft.State()
	for _, t := range said {
		if at, ok := st.MountByID(t.GetMountId()); ok {
			list = append(list, &api.UFSTrouble{
				MountId: t.GetMountId(), Mount: []byte(at.Path), Member: worker, Worker: true,
				Kind: t.GetKind(), Reason: convert.Reason(t.GetReason()), SinceMs: t.GetSinceMs(),
			})
		}
	}
	return list
}

// sortErrors puts them in the order of the paths, masters first.
func sortErrors(list []*api.UFSTrouble) {
	role := func(t *api.UFSTrouble) int {
		if t.GetWorker() {
			return 1
		}
		return 0
	}
	slices.SortFunc(list, func(a, b *api.UFSTrouble) int {
		return cmp.Or(bytes.Compare(a.GetMount(), b.GetMount()), cmp.Compare(role(a), role(b)), cmp.Compare(a.GetMember(), b.GetMember()))
	})
}

// Check answers ClusterService.CheckUFS. Each member probes the under-stores with its own
// credentials and network; workers read a file that this master sees.
func (s *Service) Check(ctx context.Context, r *api.CheckUFSRequest) (*api.CheckUFSReply, error) {
	var mu sync.Mutex
	reply, samples := &api.CheckUFSReply{}, []*api.MountSample(nil)
	var probes errgroup.Group
	probes.SetLimit(maxChecks)
	for id, path := range Paths(s.Raft.State()) {
		if p := string(r.GetMount()); p != "" && p != path {
			continue
		}
		probes.Go(func() error {
			seen, err := s.Watch.Look(ctx, id)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				reply.Troubles = append(reply.Troubles, s.ownError(id, err, s.Clock.Now()))
			}
			sample := &api.MountSample{MountId: id}
			if seen != nil {
				sample.Path, sample.Tag, sample.Length = []byte(seen.Path), []byte(seen.Tag), seen.Length
			}
			samples = append(samples, sample)
			return nil
		})
	}
	_ = probes.Wait() // they return no error
	if r.GetWorkers() && len(samples) > 0 && ctx.Err() == nil {
		err := s.Workers.EachWithin(ctx, s.Members.Live(), checkTimeout, func(ctx context.Context, w members.Worker, c api.WorkerServiceClient) error {
			said, err := members.RetryOnce(ctx, func() (*api.CheckMountsReply, error) {
				return c.CheckMounts(ctx, &api.CheckMountsRequest{Mounts: samples})
			})
			failures := said.GetTroubles()
			if err != nil {
				for _, sample := range samples {
					failures = append(failures, &api.UFSTrouble{
						MountId: sample.GetMountId(), Kind: uint32(errs.KindOf(err)), SinceMs: s.Clock.Now().UnixMilli(),
						Reason: "the worker did not say whether it is served: " + err.Error(),
					})
				}
			}
			mu.Lock()
			defer mu.Unlock()
			reply.Troubles = append(reply.Troubles, s.named(failures, w.ID)...)
			return err
		})
		if err != nil {
			s.Log.Debug("a worker did not probe the under-stores", "error", err)
		}
	}
	sortErrors(reply.GetTroubles())
	return reply, ctx.Err()
}
