package authz

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/internal/access"
	"millrace/internal/security"
)

// view takes from an answer the names that the caller may not see, or refuses it. Only the
// answer's own fields are changed: what they held may be shared with other answers.
func (c *Caller) view(request, reply any) error {
	if c.Identity.Role == security.Worker && isOfSegments(request) {
		return nil // it asks for its readers and writers
	}
	c.viewWritable(reply)
	if c.Rights.May(access.Read, "/") {
		return nil
	}
	reads := func(p []byte) bool { return c.Rights.May(access.Read, string(p)) }
	sees := func(p []byte) bool { return c.Rights.Sees(string(p), true) }
	rule := func(r *api.RuleStatus) bool { return reads(r.GetRule().GetPath()) }
	mounts := func(all *api.Mounts) *api.Mounts {
		return &api.Mounts{Version: all.GetVersion(), Mounts: only(all.GetMounts(), func(m *api.UFSMount) bool { return sees(m.GetPath()) })}
	}
	switch r := reply.(type) {
	case interface{ GetEntry() *api.Entry }:
		if e := r.GetEntry(); e != nil && !c.seesEntry(e) {
			return c.Rights.Check(access.Read, string(e.GetPath()))
		}
	case *api.ListReply:
		c.viewList(r)
	case *api.FollowReply:
		r.Paths, r.Trees = only(r.GetPaths(), sees), only(r.GetTrees(), sees)
	case *api.ListUFSReply:
		r.Mounts = mounts(r.GetMounts())
	case *api.ListRulesReply:
		r.Rules = only(r.GetRules(), rule)
	case *api.RulesAtReply:
		if !reads(request.(aboutPath).GetPath()) {
			r.PinnedBytes = 0
		}
	case *api.ListJobsReply:
		r.Jobs = only(r.GetJobs(), func(j *api.Job) bool { return c.mayJob(access.Read, j.GetId()) })
	case *api.ListSchedulesReply:
		r.Schedules = only(r.GetSchedules(), func(s *api.Schedule) bool { return c.mayJob(access.Read, s.GetId()) })
	case *api.StatusReply:
		r.Mounts, r.Rules = mounts(r.GetMounts()), only(r.GetRules(), rule)
		r.LeftOut = only(r.GetLeftOut(), func(o *api.MountLeftOut) bool { return reads(o.GetMount()) })
		r.UfsTroubles = only(r.GetUfsTroubles(), func(t *api.UFSTrouble) bool { return reads(t.GetMount()) })
		if r.Native = proto.CloneOf(r.GetNative()); r.GetNative() != nil {
			r.Native.Volumes = only(r.GetNative().GetVolumes(), func(v *api.VolumeHealth) bool { return reads(v.GetPath()) })
		}
	}
	return nil
}

func isOfSegments(request any) bool {
	switch request.(type) {
	case *api.TreeCommitRequest, *api.StatFileRequest:
		return true
	}
	return false
}

func only[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}

func (c *Caller) seesEntry(e *api.Entry) bool {
	return c.Rights.Sees(string(e.GetPath()), e.GetType() == api.FileType_FILE_TYPE_DIR)
}

func (c *Caller) viewList(r *api.ListReply) {
	r.LeftOut = only(r.GetLeftOut(), func(o *api.LeftOut) bool {
		p := string(o.GetPath()) // which need not be clean
		return c.Rights.Sees(p, true) || slices.ContainsFunc(c.Rights.Grants, func(g access.Grant) bool { return strings.HasPrefix(p, g.Path+"/") })
	})
	for _, o := range r.GetLeftOut() {
		o.Before = uint32(len(only(r.GetEntries()[:o.GetBefore()], c.seesEntry)))
	}
	r.Entries = only(r.GetEntries(), c.seesEntry)
}

// widen makes a request fit for view. A limit would count hidden names too, and a list
// that is short of it would be taken for whole. The client ends the list when it has enough.
func (c *Caller) widen(request any) {
	if r, ok := request.(*api.ListRequest); ok && r.GetPart() != nil && !c.Rights.May(access.Read, string(r.GetPath())) {
		r.Part.Limit = 0
	}
}

// targetOf says for the audit log what a request is about, by fields that hold no secret.
func targetOf(request any) string {
	const most = 10 // paths
	switch r := request.(type) {
	case *api.SetGrantRequest:
		return fmt.Sprintf("%s %v %s", r.GetName(), access.Level(r.GetGrant().GetLevel()), r.GetGrant().GetPath())
	case *api.CreateTokenRequest:
		return r.GetName() + r.GetJoin() + " " + newTokenID(r)
	case *api.RevokeTokenRequest: // somebody may give the token itself by mistake
		return validTokenID.FindString(r.GetId())
	case *api.ChangeRuleRequest:
		return fmt.Sprintf("%s %v", r.GetPath(), r.GetSettings())
	case *api.EditRequest:
		op := strings.ToLower(strings.TrimPrefix(r.GetOp().String(), "EDIT_OP_"))
		return strings.TrimSuffix(fmt.Sprintf("%s %s %s", op, r.GetPath(), r.GetTo()), " ")
	case *api.S3Request:
		return strings.TrimSuffix(fmt.Sprintf("%.64s %s %s", r.GetOp(), r.GetPath(), r.GetSource()), " ")
	case *api.StartCopyRequest:
		return strings.TrimSuffix(fmt.Sprintf("%s %s %s", r.GetCopy().GetSource(), r.GetCopy().GetTarget(), r.GetCopy().GetBackupDir()), " ")
	case *api.RightsOfRequest:
		return r.GetName()
	case aboutPath:
		return string(r.GetPath())
	case aboutPaths:
		paths := pathsIn(r)
		if len(paths) > most {
			paths = append(paths[:most], fmt.Sprintf("and %d more", len(paths)-most))
		}
		return strings.Join(paths, " ")
	case aboutID:
		return r.GetId()
	case interface{ GetWorkerId() string }:
		return r.GetWorkerId()
	}
	return ""
}
