package authz

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/convert"
	"millrace/internal/access"
	"millrace/internal/nspath"
	"millrace/internal/security"
	"millrace/loadjob"
)

// policy says who may call a method. The zero value admits every caller with an identity.
type policy struct {
	role  security.Role // that the caller's certificate must have
	needs check
	// secrets says that the call is about grants or secrets, which outlast the time in which
	// a cluster is open: anonymous callers are refused.
	secrets bool
	audited bool // also when it is allowed
	open    bool // also to callers without a certificate or token; its handler asks for another proof
}

// check refuses a request for which the caller lacks a grant.
type check func(c *Caller, request any) error

// checkAnonymous authorizes a caller without an identity. Only an administrator may act as a
// master or a worker, which could otherwise be made to do anything.
func (p policy) checkAnonymous(c *Caller, request any) error {
	switch {
	case c.Rights.May(access.Admin, "/"):
		return nil
	case p.role != "":
		return administers(c, request)
	case p.needs != nil && request != nil:
		return p.needs(c, request)
	}
	return nil
}

// policies has every method that a master serves. One that is not here is refused, and a
// test holds the table against the descriptors of the services.
func policies() map[string]policy {
	var (
		anyone      = policy{}
		masters     = policy{role: security.Master}
		workers     = policy{role: security.Worker}
		reading     = policy{needs: atPath(access.Read)}
		loading     = policy{needs: atPath(access.Load), audited: true}
		submitting  = policy{needs: loadsPaths, audited: true}
		watchingJob = policy{needs: ofJob(access.Read)}
		changingJob = policy{needs: ofJob(access.Load), audited: true}
		operating   = policy{needs: administers, audited: true}
		granting    = policy{needs: administers, audited: true, secrets: true}
	)
	all := map[string]policy{
		api.NamespaceService_Stat_FullMethodName:   {needs: seesPath},
		api.NamespaceService_List_FullMethodName:   {needs: seesPath},
		api.NamespaceService_Locate_FullMethodName: {needs: seesPath},
		api.NamespaceService_Usage_FullMethodName:  reading,
		api.NamespaceService_Expire_FullMethodName: reading,
		api.NamespaceService_Free_FullMethodName:   loading,

		api.WriteService_Committed_FullMethodName:      workers,
		api.WriteService_AwaitHolders_FullMethodName:   workers,
		api.WriteService_KeepAttributes_FullMethodName: workers,
		api.WriteService_OpenWrite_FullMethodName:      {needs: writes},
		api.WriteService_Unreserve_FullMethodName:      {needs: writes},
		api.WriteService_Edit_FullMethodName:           {needs: edits, audited: true},
		api.WriteService_RemoveFiles_FullMethodName:    {needs: removesFiles, audited: true},
		api.WriteService_Forward_FullMethodName:        {needs: forwards, audited: true},
		api.WriteService_Xattrs_FullMethodName:         reading,

		// Whoever binds an under-store can read all that the workers' keys can.
		api.UFSService_AddUFS_FullMethodName:    operating,
		api.UFSService_SetUFS_FullMethodName:    operating,
		api.UFSService_RemoveUFS_FullMethodName: operating,
		api.UFSService_ListUFS_FullMethodName:   anyone,

		api.JobService_PutList_FullMethodName:        submitting,
		api.JobService_StartLoad_FullMethodName:      submitting,
		api.JobService_StartCopy_FullMethodName:      {needs: copies, audited: true},
		api.JobService_GetJob_FullMethodName:         watchingJob,
		api.JobService_WatchJob_FullMethodName:       watchingJob,
		api.JobService_JobFailures_FullMethodName:    watchingJob,
		api.JobService_RetryJob_FullMethodName:       changingJob,
		api.JobService_SetJob_FullMethodName:         changingJob,
		api.JobService_CancelJob_FullMethodName:      changingJob,
		api.JobService_RemoveSchedule_FullMethodName: changingJob,
		api.JobService_ListJobs_FullMethodName:       anyone,
		api.JobService_ListSchedules_FullMethodName:  anyone,

		api.JobFileService_WriteJobFile_FullMethodName: masters,
		api.JobFileService_ReadJobFile_FullMethodName:  masters,

		api.NoticeService_Follow_FullMethodName:         anyone,
		api.NoticeService_Sync_FullMethodName:           loading,
		api.NoticeService_AwaitFollowers_FullMethodName: masters,
		api.NoticeService_PostEvents_FullMethodName:     masters,

		api.RulesService_ChangeRule_FullMethodName: {needs: setsRule, audited: true},
		api.RulesService_ListRules_FullMethodName:  anyone,
		api.RulesService_RulesAt_FullMethodName:    {needs: seesPath},

		api.ClusterService_Status_FullMethodName:       anyone,
		api.ClusterService_Watch_FullMethodName:        anyone,
		api.ClusterService_ReportClient_FullMethodName: anyone,
		api.ClusterService_CheckUFS_FullMethodName:     {needs: administers},

		api.ProgressService_GetProgress_FullMethodName: anyone, // who knows the call's ID

		api.OverviewService_Activity_FullMethodName:    anyone,
		api.OverviewService_ListReaders_FullMethodName: anyone,
		api.OverviewService_CachedAt_FullMethodName:    reading,

		api.WorkersService_DrainWorker_FullMethodName:         {needs: runsWorker, audited: true},
		api.WorkersService_ForgetWorker_FullMethodName:        {needs: runsWorker, audited: true},
		api.WorkerRegistryService_Register_FullMethodName:     {role: security.Worker, audited: true},
		api.WorkerRegistryService_Heartbeat_FullMethodName:    workers,
		api.WorkerRegistryService_ReportBlocks_FullMethodName: workers,
		api.LocationService_FindBlocks_FullMethodName:         workers,

		api.AccessService_GetPass_FullMethodName:         anyone,
		api.AccessService_RightsOf_FullMethodName:        {needs: mayAskRights},
		api.AccessService_SigningKey_FullMethodName:      {role: security.Gateway, secrets: true},
		api.AccessService_VerifySignature_FullMethodName: {role: security.Gateway, secrets: true},
		api.AccessService_VerifyToken_FullMethodName:     {role: security.Gateway, secrets: true},
		api.AccessService_SetGrant_FullMethodName:        granting,
		api.AccessService_ListGrants_FullMethodName:      granting,
		api.AccessService_CreateToken_FullMethodName:     granting,
		api.AccessService_RevokeToken_FullMethodName:     granting,
		api.AccessService_ListTokens_FullMethodName:      granting,

		api.HostService_Enroll_FullMethodName:     {open: true, audited: true},
		api.HostService_SyncHost_FullMethodName:   {needs: isHost, secrets: true},
		api.HostService_ListHosts_FullMethodName:  anyone,
		api.HostService_RemoveHost_FullMethodName: {needs: removesHost, audited: true, secrets: true},
		api.HostService_PutSecret_FullMethodName:  granting,
	}
	maps.Copy(all, groupPolicies())
	maps.Copy(all, treePolicies())
	return all
}

// groupPolicies are those of the masters' Raft group.
func groupPolicies() map[string]policy {
	anyone, masters := policy{}, policy{role: security.Master}
	operating := policy{needs: administers, audited: true}
	return map[string]policy{
		api.GroupService_Found_FullMethodName:              masters,
		api.GroupService_Announce_FullMethodName:           masters,
		api.GroupService_Leader_FullMethodName:             anyone,
		api.GroupService_ListMasters_FullMethodName:        anyone,
		api.GroupService_Backup_FullMethodName:             operating, // which checks for secrets itself
		api.GroupService_AddMaster_FullMethodName:          operating,
		api.GroupService_RemoveMaster_FullMethodName:       operating,
		api.GroupService_TransferLeadership_FullMethodName: operating,
		api.IntegrityService_CheckState_FullMethodName:     masters,
		api.IntegrityService_RejectState_FullMethodName:    {role: security.Master, audited: true},
	}
}

// treePolicies are those of native under-stores, and of their modes.
func treePolicies() map[string]policy {
	anyone, workers := policy{}, policy{role: security.Worker}
	return map[string]policy{
		// Their handlers authorize by the paths of the inodes.
		api.TreeService_Lookup_FullMethodName:      anyone,
		api.TreeService_ReadDir_FullMethodName:     anyone,
		api.TreeService_InodeXattrs_FullMethodName: anyone,
		api.TreeService_Space_FullMethodName:       anyone,
		api.TreeService_FindNext_FullMethodName:    anyone,
		api.TreeService_ListKept_FullMethodName:    anyone,
		api.TreeService_DiscardKept_FullMethodName: {audited: true},
		api.TreeService_Change_FullMethodName:      {audited: true},

		api.LockService_SetLock_FullMethodName:   {needs: usesTrees},
		api.LockService_TestLock_FullMethodName:  {needs: usesTrees},
		api.LockService_ListLocks_FullMethodName: {needs: seesPath},

		api.PendingService_Flush_FullMethodName:            {needs: seesPath},
		api.PendingService_ListPending_FullMethodName:      {needs: seesPath},
		api.PendingService_ImportAttributes_FullMethodName: {needs: administers, audited: true},
		api.PendingService_DiscardPending_FullMethodName:   {needs: writes, audited: true},

		api.SnapshotService_CreateSnapshot_FullMethodName: {needs: copiesTree, audited: true},
		api.SnapshotService_RemoveSnapshot_FullMethodName: {needs: atPath(access.Write), audited: true},
		api.SnapshotService_ListSnapshots_FullMethodName:  {needs: seesPath},
		api.SnapshotService_WaitSnapshot_FullMethodName:   {needs: usesTrees}, // and read at the job's target

		api.FsckService_Copies_FullMethodName: {needs: atPath(access.Read)},
		api.FsckService_Fsck_FullMethodName:   {needs: administers, audited: true},
		api.FsckService_Encode_FullMethodName: {needs: administers, audited: true},

		api.SessionService_Acquire_FullMethodName:     {needs: usesTrees},
		api.SessionService_Renew_FullMethodName:       {needs: usesTrees},
		api.SessionService_Release_FullMethodName:     {needs: usesTrees},
		api.SessionService_RenewLeases_FullMethodName: {needs: usesTrees},

		api.NamespaceService_AuthorizeTicket_FullMethodName: workers,
		api.WriteService_AuthorizeDraft_FullMethodName:      workers,

		api.SegmentService_ChangeSegments_FullMethodName: workers,
		api.SegmentService_Commit_FullMethodName:         workers,
		api.SegmentService_StepDraft_FullMethodName:      workers,
		api.SegmentService_Extents_FullMethodName:        workers,
		api.SegmentService_StatFile_FullMethodName:       workers,
	}
}

// What requests are about.
type (
	aboutPath  interface{ GetPath() []byte }
	aboutPaths interface{ GetPaths() [][]byte }
	aboutID    interface{ GetId() string }
)

func administers(c *Caller, _ any) error { return c.Rights.Check(access.Admin, "/") }

func isHost(c *Caller, _ any) error {
	if c.Host() == "" {
		return forbidden("the masters know no host %s with this key", c.Identity.Name).WithHint("run `millrace join` again, with a new token")
	}
	return nil
}

// runsWorker admits administrators, and the host that runs a worker.
func runsWorker(c *Caller, r any) error {
	if host := c.Host(); host != "" && host == c.state.Workers[r.(interface{ GetWorkerId() string }).GetWorkerId()].Host {
		return nil
	}
	return administers(c, r)
}

func removesHost(c *Caller, r any) error {
	if host := c.Host(); host != "" && host == r.(*api.RemoveHostRequest).GetName() {
		return nil
	}
	return administers(c, r)
}

func setsRule(c *Caller, r any) error { return c.CheckSetsRules(string(r.(aboutPath).GetPath())) }

// CheckSetsRules returns errs.Permission unless the caller may change the rules at and below a path.
func (c *Caller) CheckSetsRules(p string) error {
	if c.ranSudo {
		return nil
	}
	return c.Rights.Check(access.Admin, p)
}

func usesTrees(c *Caller, _ any) error {
	if c.ActsAsWorker() || c.Rights.MaySomewhere(access.Read) {
		return nil
	}
	return c.Rights.Check(access.Read, "anything")
}

func copiesTree(c *Caller, request any) error {
	r := request.(*api.CreateSnapshotRequest)
	c.Target = string(r.GetSource()) + " " + string(r.GetPath())
	return cmp.Or(c.Rights.Check(access.Read, string(r.GetSource())), c.Rights.Check(access.Write, string(r.GetPath())))
}

func atPath(l access.Level) check {
	return func(c *Caller, r any) error { return c.Rights.Check(l, string(r.(aboutPath).GetPath())) }
}

// seesPath also admits the directories above what the caller may read. Caller.view filters
// what is shown of them.
func seesPath(c *Caller, r any) error {
	if c.Rights.Sees(string(r.(aboutPath).GetPath()), true) {
		return nil
	}
	return atPath(access.Read)(c, r)
}

// loadsPaths checks the paths that stand in a request. Those in a list, and the directories
// of patterns, are checked when they are known: see ListRoots.
func loadsPaths(c *Caller, r any) error {
	if err := c.checkAll(access.Load, pathsIn(r.(aboutPaths))); err != nil || c.Rights.MaySomewhere(access.Load) {
		return err
	}
	return c.Rights.Check(access.Load, "anything")
}

func pathsIn(r aboutPaths) []string {
	start, _ := r.(*api.StartLoadRequest)
	return convert.Paths[string](slices.Concat(r.GetPaths(), start.GetGlobs()))
}

// ListRoots refuses a list or patterns that reach beyond what the caller may load, and
// returns fsm.Spec.ListRoots.
func (c *Caller) ListRoots(list []string, patterns []fsm.Path) (roots []fsm.Path, err error) {
	job := loadjob.Job{Paths: list, Patterns: convert.Paths[string](patterns)}
	for _, g := range c.Rights.Grants {
		if g.Level >= access.Load && slices.ContainsFunc(list, func(p string) bool { return nspath.Within(p, g.Path) }) {
			roots = append(roots, fsm.Path(g.Path))
		}
	}
	return roots, c.checkAll(access.Load, job.Roots())
}

// JobRoots returns paths at and below which all of a load lies.
func JobRoots(paths []fsm.Path, spec fsm.Spec) []string {
	job := loadjob.Job{Paths: convert.Paths[string](slices.Concat(paths, spec.ListRoots)), Patterns: convert.Paths[string](spec.Patterns)}
	return job.Roots()
}

// SnapshotJobPrefix begins the IDs of the jobs and schedules of snapshots. Their paths are in the
// trees, so package snapshots authorizes the calls about them.
const SnapshotJobPrefix = "snapshot-"

// mayJob reports whether the caller has a level at all paths of a job or schedule. An unknown
// one counts as "/".
func (c *Caller) mayJob(l access.Level, id string) bool {
	if strings.HasPrefix(id, SnapshotJobPrefix) {
		return c.Rights.MaySomewhere(l)
	}
	j, sc := c.state.Jobs[id], c.state.Schedules[id]
	if spec := cmp.Or(j.Spec.Copy, sc.Spec.Copy); spec != nil {
		return c.mayCopyJob(l, spec)
	}
	roots := slices.Concat(JobRoots(j.Paths, j.Spec), JobRoots(sc.Paths, sc.Spec))
	return c.Rights.May(l, "/") || len(roots) > 0 && c.checkAll(l, roots) == nil
}

func ofJob(l access.Level) check {
	return func(c *Caller, r any) error {
		if c.mayJob(l, r.(aboutID).GetId()) {
			return nil
		}
		return forbidden("there is no such job, or %s may not %v all its paths", c.Rights.Name, l)
	}
}

func mayAskRights(c *Caller, r any) error {
	role, name := c.Identity.Role, r.(*api.RightsOfRequest).GetName()
	if role == security.Worker || role == security.Gateway || name == access.Everyone || name == c.Identity.Name {
		return nil
	}
	return administers(c, r)
}
