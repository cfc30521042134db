package cacheworker

import (
	"iter"
	"strings"

	"millrace/api"
	"millrace/internal/security"
	"millrace/tier"
)

// member is the worker as its masters know it. It implements report.Worker.
type member struct{ *Worker }

// RegisterRequest implements report.Worker.
func (w member) RegisterRequest() *api.RegisterRequest {
	id, c := w.identity.current(), w.capacity()
	return &api.RegisterRequest{
		WorkerId: string(id.WorkerID), ClusterId: id.ClusterID, Addresses: w.addresses,
		CapacityBytes: c.sum, SmallestDirBytes: c.least, Build: w.build(),
	}
}

// build is what the worker says of its program.
func (w *Worker) build() *api.Build {
	return &api.Build{Version: w.deps.Version}
}

// HeartbeatRequest implements report.Worker.
func (w member) HeartbeatRequest() *api.HeartbeatRequest {
	id, counters := w.identity.current(), w.counters.proto(w.tier.Stats())
	counters.RecoveryFiles = w.writes.RecoveryFiles()
	counters.BytesWritten, counters.Commits, counters.CommitErrors = w.writes.Totals()
	counters.ReadLatency, counters.ReadErrors = w.data.ReadStats()
	in := &api.HeartbeatRequest{
		WorkerId: string(id.WorkerID), StartEpoch: id.StartEpoch, Addresses: w.addresses,
		Counters:      counters,
		MountsVersion: w.mounts.Version(), PlacementEpoch: w.owners.Epoch(),
		Hottest: w.heat.hottest(), Build: w.build(), UfsTroubles: w.ufsErrors(), RulesVersion: w.rules.version(),
		Security: ownSecurity(w.deps.Security),
		Writes: &api.WorkerWrites{
			Accepting: w.owners.Share() > 0, Drafts: int64(w.writes.Drafts() + w.native.Drafts()), HandsOver: w.native.HandsOver(),
			IdleMs: w.sender.Idle().Milliseconds(),
		},
	}
	if err := w.native.Node.Disks.Fault(); err != nil {
		in.Writes.DiskFault = strings.ToValidUTF8(err.Error(), "?")
	}
	for _, d := range w.tier.Status() {
		in.Tiers = append(in.Tiers, &api.Tier{
			Medium: string(d.Medium), Dir: d.Dir, CapacityBytes: d.Capacity,
			UsedBytes: d.Used, HeldBytes: d.Held, State: d.State, LimitBytes: d.Limit,
			PinnedBytes: d.Pinned, PinLimitBytes: d.PinLimit,
		})
	}
	return in
}

// Identity implements report.Worker.
func (w member) Identity() (id string, epoch uint64) {
	i := w.identity.current()
	return string(i.WorkerID), i.StartEpoch
}

// Adopt implements report.Worker.
func (w member) Adopt(clusterID string, mounts *api.Mounts, p *api.Placement) error {
	w.adoptMutex.Lock()
	defer w.adoptMutex.Unlock()
	err := w.join(clusterID)
	w.refusal.Store(&err)
	if err != nil {
		return err
	}
	if p.GetEpoch() > w.owners.Epoch() {
		w.owners.Set(p)
		w.data.SetPlacementEpoch(p.GetEpoch())
	}
	if mounts == nil {
		return nil
	}
	defer w.setDraftsAside()
	return w.mounts.Apply(mounts)
}

// join binds the worker and its directories to the cluster of a master.
func (w *Worker) join(clusterID string) error {
	if w.identity.current().ClusterID == "" && clusterID != "" {
		// Before the worker joins: a directory of another cluster must refuse
		// every attempt, not the first alone.
		if err := w.tier.BindCluster(clusterID); err != nil {
			return err
		}
	}
	return w.identity.join(clusterID)
}

// Registered implements report.Worker.
func (w member) Registered() {
	if !w.isKnown.Swap(true) {
		w.log.Info("worker is registered", "id", string(w.ID()), "cluster", w.identity.current().ClusterID)
	}
}

// Refused implements report.Worker.
func (w member) Refused(why error) { w.refusal.Store(&why) }

// Blocks implements report.Worker.
func (w member) Blocks() iter.Seq[tier.BlockState] { return w.tier.Blocks() }

// AdoptRules implements report.Worker.
func (w member) AdoptRules(rules *api.Rules) {
	if err := w.rules.take(rules); err != nil {
		w.log.Warn("the rules of the cluster are not understood, and the earlier ones hold", "err", err)
	}
}

// ownSecurity is what heartbeats tell.
func ownSecurity(t security.Transport) *api.MemberSecurity {
	s := &api.MemberSecurity{Mode: t.Mode(), Plain: t.Plain()}
	if end := t.Expiry(); !end.IsZero() {
		s.ExpiresMs = end.UnixMilli()
	}
	return s
}
