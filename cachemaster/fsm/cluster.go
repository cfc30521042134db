package fsm

import (
	"slices"

	"go.etcd.io/bbolt"
)

// clusterTable has the cluster's ID, its masters, and the features that it uses.
type clusterTable struct{}

func (clusterTable) changes(c *Command) []change {
	return slices.Concat(
		on(c.Bootstrap, bootstrap), on(c.RegisterMaster, registerMaster), on(c.RemoveMaster, removeMaster),
		on(c.UseFeature, useFeature), on(c.UseFeatures, useFeatures),
	)
}

// load leaves the ID and the features to the meta record.
func (clusterTable) load(tx *bbolt.Tx, s *State) error {
	return each(tx, tableMasters, func(m Master) { s.Masters[m.ID] = m })
}

func bootstrap(s *State, _ writer, _ uint64, c *Bootstrap) Result {
	if s.ClusterID == "" {
		s.ClusterID = c.ClusterID
	}
	return Result{}
}

func registerMaster(s *State, w writer, _ uint64, m *Master) Result {
	s.Masters[m.ID] = *m
	w.put(tableMasters, m.ID, *m)
	return Result{}
}

func removeMaster(s *State, w writer, _ uint64, c *RemoveMaster) Result {
	delete(s.Masters, c.ID)
	w.remove(tableMasters, c.ID)
	return Result{}
}
