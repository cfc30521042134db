package cachemaster

import (
	"context"
	"fmt"
	"iter"
	"path"
	"slices"
	"strings"

	"millrace/api"
	"millrace/cachemaster/namespace"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/ufs"
)

// view takes from an answer the names that the caller may not see, or refuses it. Only the
// answer's own fields are changed: what they held may be shared with other answers.
func (c *caller) view(request, reply any) error {
	c.viewWritable(reply)
	if c.rights.May(access.Read, "/") {
		return nil
	}
	reads := func(p []byte) bool { return c.rights.May(access.Read, string(p)) }
	sees := func(p []byte) bool { return c.rights.Sees(string(p), true) }
	rule := func(r *api.RuleStatus) bool { return reads(r.GetRule().GetPath()) }
	mounts := func(all *api.Mounts) *api.Mounts {
		return &api.Mounts{Version: all.GetVersion(), Mounts: only(all.GetMounts(), func(m *api.UFSMount) bool { return sees(m.GetPath()) })}
	}
	switch r := reply.(type) {
	case interface{ GetEntry() *api.Entry }:
		if e := r.GetEntry(); e != nil && !c.seesEntry(e) {
			return c.rights.Check(access.Read, string(e.GetPath()))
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
	}
	return nil
}

func only[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}

func (c *caller) seesEntry(e *api.Entry) bool {
	return c.rights.Sees(string(e.GetPath()), e.GetType() == api.FileType_FILE_TYPE_DIR)
}

func (c *caller) viewList(r *api.ListReply) {
	r.LeftOut = only(r.GetLeftOut(), func(o *api.LeftOut) bool {
		p := string(o.GetPath()) // which need not be clean
		return c.rights.Sees(p, true) || slices.ContainsFunc(c.rights.Grants, func(g access.Grant) bool { return strings.HasPrefix(p, g.Path+"/") })
	})
	for _, o := range r.GetLeftOut() {
		o.Before = uint32(len(only(r.GetEntries()[:o.GetBefore()], c.seesEntry)))
	}
	r.Entries = only(r.GetEntries(), c.seesEntry)
}

// widen makes a request fit for view. A limit would count hidden names too, and a list
// that is short of it would be taken for whole. The client ends the list when it has enough.
func (c *caller) widen(request any) {
	if r, ok := request.(*api.ListRequest); ok && r.GetPart() != nil && !c.rights.May(access.Read, string(r.GetPath())) {
		r.Part.Limit = 0
	}
}

// readableFiles is Namespace.Files for a caller. Of a directory above his grants it lists
// these alone, so that he neither pays for the rest nor learns of it by errors.
func (m *Master) readableFiles(ctx context.Context, dir string, part namespace.Part, leftOut func(ufs.LeftOut)) iter.Seq2[namespace.File, error] {
	rights := callerOf(ctx).rights
	if rights.May(access.Read, dir) {
		return m.ns.Files(ctx, dir, part, leftOut)
	}
	return func(yield func(namespace.File, error) bool) {
		var keys []string // of the outermost grants, by which their files are in order
		for _, g := range rights.Grants {
			if !strings.HasPrefix(g.Path, strings.TrimSuffix(dir, "/")+"/"+part.Prefix) || rights.May(access.Read, path.Dir(g.Path)) {
				continue
			}
			switch f, err := m.ns.Stat(ctx, g.Path, false); {
			case err == nil && f.Info.Type == ufs.File:
				keys = append(keys, g.Path)
			case errs.KindOf(err) != errs.NotFound:
				keys = append(keys, g.Path+"/")
			}
		}
		slices.Sort(keys)
		for _, key := range slices.Compact(keys) {
			for f, err := range m.ns.FilesAt(ctx, path.Clean(key), part.After, false, leftOut) {
				if !yield(f, err) || err != nil {
					return
				}
			}
		}
	}
}

// targetOf says for the audit log what a request is about, by fields that hold no secret.
func targetOf(request any) string {
	const most = 10 // paths
	switch r := request.(type) {
	case *api.SetGrantRequest:
		return fmt.Sprintf("%s %v %s", r.GetName(), access.Level(r.GetGrant().GetLevel()), r.GetGrant().GetPath())
	case *api.CreateTokenRequest:
		return r.GetName() + " " + newTokenID(r)
	case *api.RevokeTokenRequest: // somebody may give the token itself by mistake
		return validTokenID.FindString(r.GetId())
	case *api.ChangeRuleRequest:
		return fmt.Sprintf("%s %v", r.GetPath(), r.GetSettings())
	case *api.EditRequest:
		op := strings.ToLower(strings.TrimPrefix(r.GetOp().String(), "EDIT_OP_"))
		return strings.TrimSuffix(fmt.Sprintf("%s %s %s", op, r.GetPath(), r.GetTo()), " ")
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
