package native

import (
	"context"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/upkeep"
	"millrace/ufs"
)

// How package upkeep gets to Raft and to the workers.

func (s *Service) newKeeper() *upkeep.Keeper {
	return upkeep.New(upkeep.Deps{
		Trees: s.Store.Trees, Cluster: s.cluster, Bandwidth: s.RepairBandwidth, Log: s.Log,
		Apply: func(ctx context.Context, op *api.TreeOp) (*api.TreeResult, error) {
			return s.apply(ctx, fsm.Mount{}, op)
		},
		Dial: func(w upkeep.Worker) (api.ReplicaServiceClient, error) {
			conn, err := s.Workers.Conn(members.Worker{ID: w.ID, Address: w.Address})
			return api.NewReplicaServiceClient(conn), err
		},
	})
}

func (s *Service) cluster() upkeep.Cluster {
	st := s.Raft.State()
	c := upkeep.Cluster{Index: st.Index, InlineQuorum: s.Majority()}
	for _, m := range st.Mounts {
		if m.Tree() != nil {
			copies, _ := ufs.ParseCopies(m.Options) // it was checked when it was set
			v := upkeep.Volume{ID: m.ID, Path: string(m.Path), Copies: copies}
			if m.Native != nil {
				v.EncodeAfter, _ = ufs.ParseEncodeAfter(m.Options) // likewise
			}
			c.Volumes = append(c.Volumes, v)
		}
	}
	for _, w := range s.Members.Workers() {
		id, state := w.GetId(), w.GetState()
		left, unheard := s.Members.Absence(id)
		k := upkeep.Worker{
			ID: id, Address: w.GetAddresses().GetGrpc(), Domain: members.DomainOf(w), Left: left, Unheard: unheard, Draining: st.Workers[id].Draining,
		}
		if state == members.Live || state == members.Draining {
			k.DiskFault = w.GetWrites().GetDiskFault()
			k.Up = k.DiskFault == ""
		}
		c.Workers = append(c.Workers, k)
	}
	return c
}

// NoteBackup has the replicas that exist now retained for backup_keep.
func (s *Service) NoteBackup(ctx context.Context) error {
	if !s.treesInUse() {
		return nil
	}
	_, err := s.apply(ctx, fsm.Mount{}, &api.TreeOp{Change: &api.TreeOp_Backup{Backup: &api.TreeBackup{}}})
	return err
}
