package authz

import (
	"cmp"
	"context"
	"errors"
	"path"
	"time"

	"millrace/api"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/namespace"
	"millrace/internal/rpcerr"
	"millrace/internal/s3call"
)

// followTimeout bounds the lookups that an invalidation waits for.
const followTimeout = 250 * time.Millisecond

// checkModes refuses a request whose paths the modes of files close to the caller. Handlers check what
// a request does not name: the files that it finds, and what a job or a change needs.
func (a *Authorizer) checkModes(ctx context.Context, request any) error {
	c := a.modes.For(ctx)
	if c == nil {
		return nil
	}
	if _, named := request.(aboutPath); named && !a.raft.Leading() { // followers ask no under-store
		return a.raft.NotLeader()
	}
	err := checkPaths(ctx, c, request)
	if _, ok := errors.AsType[*namespace.UFSError](err); ok {
		return &rpcerr.Outside{Err: err}
	}
	return a.byState(err)
}

func checkPaths(ctx context.Context, c *modes.Checker, request any) (err error) {
	switch r := request.(type) {
	case *api.ListRequest, *api.UsageRequest, *api.CachedAtRequest:
		return c.List(ctx, string(r.(aboutPath).GetPath()))
	case *api.XattrsRequest:
		return c.Read(ctx, string(r.GetPath()))
	case *api.OpenWriteRequest:
		if r.GetHolder() != "" {
			return c.Make(ctx, string(r.GetPath()))
		}
		return c.Write(ctx, string(r.GetPath()))
	case *api.RemoveFilesRequest:
		for _, one := range Removals(r) {
			err = cmp.Or(err, c.Remove(ctx, string(one.GetPath())))
		}
	case *api.S3Request:
		return checkForward(ctx, c, r)
	case *api.CreateSnapshotRequest:
		return cmp.Or(c.Read(ctx, string(r.GetSource())), c.Reach(ctx, string(r.GetPath())))
	case *api.StartCopyRequest:
		return cmp.Or(c.Read(ctx, string(r.GetCopy().GetSource())), c.Write(ctx, string(r.GetCopy().GetTarget())))
	case *api.TreeOp:
		return checkLock(ctx, c, r.GetLock())
	case aboutPath:
		return c.Reach(ctx, string(r.GetPath()))
	case aboutPaths:
		for _, p := range pathsIn(r) {
			err = cmp.Or(err, c.Reach(ctx, p))
		}
	}
	return err
}

func checkForward(ctx context.Context, c *modes.Checker, r *api.S3Request) error {
	switch spec, p := s3call.Op(r.GetOp()).Spec(), string(r.GetPath()); {
	case spec.Target == s3call.Bucket:
		return nil
	case spec.Target != s3call.Object:
		return c.ListAll(ctx, p)
	case spec.Copies:
		return cmp.Or(c.Read(ctx, string(r.GetSource())), c.Write(ctx, p))
	case spec.Writes:
		return c.Write(ctx, p)
	default:
		return c.Read(ctx, p)
	}
}

// checkLock wants a file that the caller could open. l may be nil, and anybody may unlock.
func checkLock(ctx context.Context, c *modes.Checker, l *api.TreeLock) error {
	if len(l.GetRanges()) == 0 {
		return nil
	}
	return c.Open(ctx, l.GetInode(), string(l.GetPath()))
}

// viewModes takes from an answer the names in directories that the caller may not list.
func viewModes(ctx context.Context, c *modes.Checker, reply any) {
	if c == nil {
		return
	}
	shows := func(p []byte) bool { return c.Shows(ctx, string(p)) }
	switch r := reply.(type) {
	case *api.FollowReply:
		viewInvalidations(ctx, c, r)
	case *api.JobFailuresReply:
		r.Failures = maskFailures(r.GetFailures(), shows)
	case *api.ListLocksReply:
		r.Locks = only(r.GetLocks(), func(l *api.HeldLock) bool { return shows(l.GetLock().GetPath()) })
	case *api.ListSnapshotsReply:
		r.Snapshots = only(r.GetSnapshots(), func(s *api.SnapshotInfo) bool { return c.Reach(ctx, string(s.GetPath())) == nil })
	case *api.StatusReply:
		for _, m := range r.GetLeftOut() {
			m.Names = only(m.GetNames(), func(o *api.LeftOut) bool { return shows(o.GetPath()) })
		}
	}
}

// maskFailures keeps their number, by which clients ask for the next ones.
func maskFailures(all []*api.JobFailure, shows func([]byte) bool) (masked []*api.JobFailure) {
	for _, f := range all {
		for !shows(f.GetPath()) {
			f = &api.JobFailure{Path: []byte(path.Dir(path.Clean("/" + string(f.GetPath())))), Error: "a name in this private directory", LeftOut: f.GetLeftOut()}
		}
		masked = append(masked, f)
	}
	return masked
}

// viewInvalidations replaces each hidden name by the tree of a directory above it.
func viewInvalidations(ctx context.Context, c *modes.Checker, r *api.FollowReply) {
	ctx, cancel := context.WithTimeout(ctx, followTimeout)
	defer cancel()
	closed := make(map[string]bool)
	shows := func(name []byte) bool {
		p := string(name)
		for !c.Shows(ctx, p) {
			p = path.Dir(p)
		}
		if p != string(name) {
			closed[p] = true
		}
		return p == string(name)
	}
	r.Paths, r.Trees = only(r.GetPaths(), shows), only(r.GetTrees(), shows)
	for dir := range closed {
		r.Trees = append(r.Trees, []byte(dir))
	}
}
