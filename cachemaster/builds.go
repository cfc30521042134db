package cachemaster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/internal/feature"
)

const (
	// maxFeatures bounds what a member may announce.
	maxFeatures = 1000
	// clientLately is within what time a mount or SDK process was heard of that
	// counts as being there: they report every 10 s.
	clientLately = 30 * time.Second
)

// build is what this master says of itself.
func (m *Master) build() *api.Build {
	return &api.Build{Version: m.deps.Version, Features: feature.Names()}
}

// checkBuild refuses what no build of Millrace says, since it is kept.
func checkBuild(op, id string, b *api.Build) error {
	if len(b.GetVersion()) > maxIDLength || len(b.GetFeatures()) > maxFeatures {
		return errs.E(errs.Invalid, op, id, fmt.Errorf("a version of %d bytes with %d features, at most %d and %d are allowed",
			len(b.GetVersion()), len(b.GetFeatures()), maxIDLength, maxFeatures))
	}
	if slices.ContainsFunc(b.GetFeatures(), func(name string) bool { return len(name) > maxIDLength }) {
		return errs.E(errs.Invalid, op, id, fmt.Errorf("the name of a feature has more than %d bytes", maxIDLength))
	}
	return nil
}

// runs says in a message which program a member runs.
func runs(b *api.Build) string {
	if b.GetVersion() == "" {
		return "an earlier version"
	}
	return "version " + b.GetVersion()
}

// mayServe refuses a worker of a build that lacks a feature which all workers
// must know. The worker says so in its log, and asks again.
func mayServe(st *fsm.State, id string, b *api.Build) error {
	for _, f := range st.Features {
		if f.Workers && !slices.Contains(b.GetFeatures(), f.Name) {
			return errs.E(errs.Unsupported, "let in worker", id, fmt.Errorf("it runs %s, which lacks the feature %s that this cluster uses", runs(b), f.Name)).
				WithHint("upgrade it")
		}
	}
	return nil
}

// versions returns those of the masters' programs, by ID, as far as they are
// known: "" for one that does not say, as older builds. The leader hears of all,
// and tells the others.
func (m *Master) versions() map[string]string {
	if told := m.told.Load(); told != nil && !m.leading.Load() {
		return *told
	}
	all := map[string]string{m.raft.id: m.deps.Version}
	if m.leading.Load() {
		for _, id := range m.announced.ids() {
			a, _ := m.announced.lately(id)
			all[id] = a.GetBuild().GetVersion()
		}
	}
	return all
}

// hearVersions keeps what the leader says. An older one says nothing.
func (m *Master) hearVersions(r *api.AnnounceReply) {
	all := r.GetVersions()
	if len(all) == 0 {
		all = map[string]string{m.raft.id: m.deps.Version, m.raft.leaderID(): ""}
	}
	m.told.Store(&all)
}

// builds counts the members of the cluster by what they run, the version of
// most of them first.
func (m *Master) builds(masters []*api.MasterInfo, workers []*api.WorkerInfo) []*api.BuildCount {
	counts := make(map[string]*api.BuildCount)
	of := func(version string) *api.BuildCount {
		if counts[version] == nil {
			counts[version] = &api.BuildCount{Version: version}
		}
		return counts[version]
	}
	of(m.deps.Version) // also where the group does not count on this master
	versions := m.versions()
	for _, i := range masters {
		if version, known := versions[i.GetId()]; known {
			of(version).Masters++
		}
	}
	for _, i := range workers {
		if i.GetState() == stateLive || i.GetState() == stateDraining {
			of(i.GetVersion()).Workers++
		}
	}
	for _, c := range m.members.clientsLately() {
		of(c.build.GetVersion()).Clients++
	}
	sum := func(c *api.BuildCount) int64 { return c.GetMasters() + c.GetWorkers() + c.GetClients() }
	return slices.SortedFunc(maps.Values(counts), func(a, b *api.BuildCount) int {
		return cmp.Or(cmp.Compare(sum(b), sum(a)), cmp.Compare(a.GetVersion(), b.GetVersion()))
	})
}

func featuresProto(st *fsm.State) []*api.UsedFeature {
	var all []*api.UsedFeature
	for _, f := range st.Features {
		known, _ := feature.Find(f.Name) // else the state would not be open
		all = append(all, &api.UsedFeature{Name: f.Name, Does: known.Does, Version: f.Version})
	}
	return all
}
