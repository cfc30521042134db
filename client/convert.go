package client

import (
	"errors"
	"fmt"
	"math"
	"path"
	"time"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
)

// maxValid bounds how long an answer is believed, whatever the master says.
const maxValid = time.Hour

// entryOf checks and converts a master's entry. asked is when the question
// was sent.
func entryOf(e *api.Entry, validMS int64, asked time.Time) (*Entry, error) {
	p := string(e.GetPath())
	if p == "" || p[0] != '/' || path.Clean(p) != p {
		return nil, errs.E(errs.Internal, "", "", fmt.Errorf("a master answered with path %q", p))
	}
	out := &Entry{
		Path: p, Dir: e.GetType() == api.FileType_FILE_TYPE_DIR, Size: e.GetSize(), CachedBytes: e.GetCachedBytes(),
		ValidUntil: validUntil(asked, validMS), Asked: asked, MountID: e.GetMountId(),
		Writable: e.GetWritable(), Attr: wire.ToAttr(e.GetAttr()), StrictAttr: e.GetStrictAttr(), WriteBack: e.GetWriteBack(),
		Marker: e.GetMarker(), StorageClass: e.GetStorageClass(), Restricted: e.GetRestricted(), ReadOnlyStore: e.GetReadOnlyStore(),
		Open: e.GetOpen(),
	}
	if ms, rest := e.GetMtimeMs(), e.GetMtimeRest(); ms != 0 || rest != 0 {
		out.MTime = time.UnixMilli(ms).Add(time.Duration(max(rest, 1) - 1))
	}
	if out.Dir {
		out.Size = 0
		return out, nil
	}
	if e.GetType() != api.FileType_FILE_TYPE_FILE || len(e.GetFileId()) != len(out.FileID) || out.Size < 0 {
		return nil, errs.E(errs.Internal, "", p, fmt.Errorf("a master's answer is not well formed: type %v, %d bytes of file ID, size %d",
			e.GetType(), len(e.GetFileId()), out.Size))
	}
	out.Tag, out.BlockSize = string(e.GetTag()), e.GetBlockSize()
	if out.Spread = e.GetSpread(); out.WriteBack && out.Inode() != nil { // no invalidation tells of its commits
		out.ValidUntil = time.Time{}
	}
	copy(out.FileID[:], e.GetFileId())
	if len(e.GetTicket()) == 0 {
		return out, nil
	}
	t, err := block.ParseTicket(e.GetTicket())
	if err != nil {
		return nil, errs.E(errs.Internal, "", p, err)
	}
	if t.FileID != out.FileID || t.Length != out.Size {
		return nil, errs.E(errs.Internal, "", p, fmt.Errorf("the ticket is for file %s of %d bytes, the entry for %s of %d", t.FileID, t.Length, out.FileID, out.Size))
	}
	out.Ticket = t
	return out, nil
}

// leftOutOf converts a name that a list could not show.
func leftOutOf(o *api.LeftOut) LeftOut {
	kind := errs.Kind(min(o.GetKind(), math.MaxUint16))
	return LeftOut{Path: string(o.GetPath()), Err: errs.E(kind, "", "", errors.New(o.GetReason())), Failed: kind != errs.Unsupported}
}

// validUntil returns the zero time for an answer that must not be kept.
func validUntil(asked time.Time, ms int64) time.Time {
	if ms <= 0 {
		return time.Time{}
	}
	return asked.Add(time.Duration(min(ms, maxValid.Milliseconds())) * time.Millisecond)
}

func mountOf(m *api.UFSMount) UFSMount {
	options := m.GetOptions()
	if options == nil {
		options = map[string]string{}
	}
	return UFSMount{
		ID: m.GetId(), Path: string(m.GetPath()), URI: m.GetUri(), Options: options,
		BlockSize: m.GetBlockSize(), Freshness: m.GetFreshness(), TTLMillis: m.GetTtlMs(), WriteBack: m.GetWriteBack(),
	}
}

func mountsOf(m *api.Mounts) []UFSMount {
	out := make([]UFSMount, 0, len(m.GetMounts()))
	for _, x := range m.GetMounts() {
		out = append(out, mountOf(x))
	}
	return out
}

func countersOf(c *api.Counters) Counters {
	requests := c.GetUfsRequests()
	if requests == nil {
		requests = map[string]int64{}
	}
	return Counters{
		BytesServed: c.GetBytesServed(), UFSBytesRead: c.GetUfsBytesRead(), UFSListBytes: c.GetUfsListBytes(),
		UFSRequests: requests, PageHits: c.GetPageHits(), PageMisses: c.GetPageMisses(),
		ChecksumErrors: c.GetChecksumErrors(), EvictedBytes: c.GetEvictedBytes(),
		OpensPassthrough: c.GetOpensPassthrough(), OpensCopy: c.GetOpensCopy(), RecoveryFiles: c.GetRecoveryFiles(),
		UFSBytesForReads: c.GetUfsBytesForReads(), PassthroughBytes: c.GetPassthroughBytes(),
		BytesWritten: c.GetBytesWritten(), Commits: c.GetCommits(), CommitErrors: c.GetCommitErrors(),
	}
}

func troublesOf(list []*api.UFSTrouble) []UFSTrouble {
	out := make([]UFSTrouble, 0, len(list))
	for _, t := range list {
		role := "master"
		if t.GetWorker() {
			role = "worker"
		}
		out = append(out, UFSTrouble{
			Path: string(t.GetMount()), Role: role, Member: t.GetMember(), Error: t.GetReason(), Since: time.UnixMilli(t.GetSinceMs()).UTC(),
		})
	}
	return out
}

func statusOf(r *api.StatusReply) *Status {
	out := &Status{
		Security:  securityOf(r.GetSecurity()),
		ClusterID: r.GetClusterId(), Leader: r.GetLeader(), Serving: r.GetServing(), OldImage: r.GetOldImage(), DamagedMasters: r.GetDamagedMasters(),
		Masters: make([]MasterStatus, 0, len(r.GetMasters())), Workers: make([]WorkerStatus, 0, len(r.GetWorkers())),
		UFS: mountsOf(r.GetMounts()), Counters: countersOf(r.GetCounters()), MasterDisks: r.GetMasterDisks(),
		Builds: make([]BuildCount, 0, len(r.GetBuilds())), Features: make([]UsedFeature, 0, len(r.GetFeatures())),
		LeftOut: make([]MountLeftOut, 0, len(r.GetLeftOut())), UFSTroubles: troublesOf(r.GetUfsTroubles()),
		Gateways: make([]GatewayStatus, 0, len(r.GetGateways())), Rules: rulesOf(r.GetRules()),
	}
	for _, b := range r.GetBuilds() {
		out.Builds = append(out.Builds, BuildCount{Version: b.GetVersion(), Masters: b.GetMasters(), Workers: b.GetWorkers(), Clients: b.GetClients()})
	}
	for _, f := range r.GetFeatures() {
		out.Features = append(out.Features, UsedFeature{Name: f.GetName(), Does: f.GetDoes(), Version: f.GetVersion()})
	}
	for _, m := range r.GetLeftOut() {
		told := MountLeftOut{Path: string(m.GetMount()), Names: make([]LeftOut, 0, len(m.GetNames())), More: m.GetMore()}
		for _, o := range m.GetNames() {
			told.Names = append(told.Names, leftOutOf(o))
		}
		out.LeftOut = append(out.LeftOut, told)
	}
	for _, g := range r.GetGateways() {
		out.Gateways = append(out.Gateways, GatewayStatus{Host: g.GetHost(), S3: g.GetS3(), WebHDFS: g.GetWebhdfs(), Socket: g.GetSocket(), Version: g.GetVersion()})
	}
	for _, m := range r.GetMasters() {
		out.Masters = append(out.Masters, MasterStatus{ID: m.GetId(), Address: m.GetAddress(), State: m.GetState(), Version: m.GetVersion(), HTTPAddress: m.GetHttp()})
	}
	for id, c := range r.GetWorkerCounters() {
		if out.WorkerCounters == nil {
			out.WorkerCounters = map[string]Counters{}
		}
		out.WorkerCounters[id] = countersOf(c)
	}
	for _, w := range r.GetWorkers() {
		a := w.GetAddresses()
		ws := WorkerStatus{
			ID: w.GetId(), Address: a.GetGrpc(), DataAddress: a.GetData(), HTTPAddress: a.GetHttp(),
			State: w.GetState(), Tiers: make([]TierStatus, 0, len(w.GetTiers())), Version: w.GetVersion(),
			OpenFiles: w.GetWrites().GetDrafts(), TakesWrites: w.GetWrites().GetAccepting(), Duplicate: w.GetDuplicate(),
		}
		for _, t := range w.GetTiers() {
			ws.Tiers = append(ws.Tiers, TierStatus{
				Medium: t.GetMedium(), Dir: t.GetDir(), CapacityBytes: t.GetCapacityBytes(),
				UsedBytes: t.GetUsedBytes(), HeldBytes: t.GetHeldBytes(), State: t.GetState(),
				PinnedBytes: t.GetPinnedBytes(), PinLimitBytes: t.GetPinLimitBytes(),
			})
		}
		out.Workers = append(out.Workers, ws)
	}
	out.addNative(r.GetNative())
	return out
}
