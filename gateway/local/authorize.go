package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"millrace/block"
	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/glob"
	"millrace/internal/nspath"
)

const (
	// noUser is the uid of a connection without peer credentials.
	noUser = -1
	// maxStarted bounds Server.started.
	maxStarted = 1024
	// auditedPaths is how many paths of a load the audit log names.
	auditedPaths = 10
)

// authorized runs an op with the rights of the connection's user, and writes the audit log.
func (t *task) authorized(op operation) (err error) {
	if t.who, err = t.c.s.deps.Judge.User(t.parent, t.c.uid); err == nil {
		t.parent = access.WithAccount(t.parent, t.who.Account(t.c.local.Account))
		err = op.do(t)
	}
	switch {
	case errors.Is(err, errs.Permission):
		t.who.Refused(t.q.op, t.q.target(), err)
	case op.audited:
		t.who.Did(t.q.op, t.q.target(), err)
	}
	return err
}

// target returns what the audit log names as the object of a request.
func (r *request) target() string {
	switch r.op {
	case "job", "cancel":
		return r.id
	case "rename", "move":
		return string(r.path + " " + r.to)
	case "load":
		var words []string
		for _, p := range r.paths[:min(len(r.paths), auditedPaths)] {
			words = append(words, string(p))
		}
		if more := len(r.paths) - auditedPaths; more > 0 {
			words = append(words, fmt.Sprintf("and %d more", more))
		}
		return strings.Join(words, " ")
	default:
		return string(r.path)
	}
}

// auditItems adds the files of a request that were refused to the audit log, in one line.
func (t *task) auditItems(all []found, at func(i int) *file) {
	first, n := 0, 0
	for i := range slices.Backward(all) {
		if errors.Is(all[i].err, errs.Permission) {
			first, n = i, n+1
		}
	}
	if n == 0 {
		return
	}
	target := string(at(first).path)
	if n > 1 {
		target += fmt.Sprintf(" and %d more", n-1)
	}
	t.who.Refused(t.q.op, target, all[first].err)
}

// statAncestor describes a path that the caller may not read, as judge.Caller.Stat does.
func (t *task) statAncestor(p string) found {
	e, err := t.who.Stat(t.wait(), t.c.s.deps.Client, p)
	return found{e: e, err: err}
}

// verifyTicket checks that a caller's ticket belongs to the path that was authorized. The
// ticket alone selects the bytes, and only callers with an account need a sealed one.
// So its file ID must derive from its mount
// and path, and the authorized path must resolve to these. The error is the answer unless a
// master confirms the version: the under-store may have been bound a moment ago.
func (t *task) verifyTicket(e *client.Entry) error {
	const op = "read the ticket of"
	if t.c.local.Account != nil && e.Restricted {
		return errs.E(errs.Stale, op, e.Path, errors.New("this gateway has not issued it, and the file has another version by now"))
	} else if t.who.ReadsAll() {
		return nil
	}
	if t.bound == nil && t.boundErr == nil {
		t.bound, t.boundErr = t.c.s.bound.Get(t.parent, struct{}{})
	}
	if t.boundErr != nil {
		return t.boundErr
	}
	mount, ok := strings.CutSuffix(e.Path, "/"+e.Ticket.Path)
	mount = cmp.Or(mount, "/")
	switch {
	case !ok || e.FileID.Kind() != block.Derived:
	case t.bound.leadsTo(e.Path, mount, e.MountID):
		return nil
	case t.bound[mount] == e.MountID || !t.bound.has(e.MountID):
		return errs.E(errs.Stale, op, e.Path, errors.New("its under-store is not bound there"))
	}
	return errs.E(errs.Permission, op, e.Path, errors.New("it belongs to another file")).WithHint("ask without a ticket")
}

// mountTable has the IDs of the under-store mounts, by their paths.
type mountTable map[string]uint64

func newMountCache(n Names) *access.Cache[struct{}, mountTable] {
	return access.NewCache(func(ctx context.Context, _ struct{}) (mountTable, error) {
		list, err := n.ListUFS(ctx)
		table := make(mountTable, len(list))
		for _, m := range list {
			table[m.Path] = m.ID
		}
		return table, err
	})
}

// leadsTo reports whether the nearest mount at or above a clean path is this one.
func (m mountTable) leadsTo(p, mount string, id uint64) bool {
	for ; ; p = path.Dir(p) {
		if there, ok := m[p]; ok || p == "/" {
			return ok && p == mount && there == id
		}
	}
}

func (m mountTable) has(id uint64) bool { return slices.Contains(slices.Collect(maps.Values(m)), id) }

// authorizeJob refuses a job unless the caller may load all its paths, and write the target of a
// copy or snapshot. A job that does not exist gets the same error.
func (t *task) authorizeJob() error {
	if t.who.Unbounded(access.Load) {
		return nil
	}
	j, err := t.c.s.deps.Client.Job(t.wait(), t.q.id)
	if err != nil && !errors.Is(err, errs.NotFound) && !errors.Is(err, errs.Permission) {
		return err
	}
	roots, known := t.c.s.started.Get(t.q.id)
	if !known && j.ListPaths == 0 {
		for _, p := range j.Paths {
			if glob.Is(p) {
				p, _ = glob.Base(p)
			}
			roots = append(roots, p)
		}
	}
	if j.Copy != nil && !t.who.May(access.Write, j.Copy.Target) || j.Snapshot != nil && !t.who.May(access.Write, j.Snapshot.Target) {
		roots = nil
	}
	if err != nil || len(roots) == 0 || slices.ContainsFunc(roots, func(p string) bool { return !t.who.May(access.Load, p) }) {
		return errs.E(errs.Permission, "look up load job", t.q.id, errors.New("there is no such job, or this user may not load all its paths"))
	}
	return nil
}

// noteJob remembers the grants that cover a job, if its state does not show them: either it has
// too many paths to list, or some paths look like patterns.
func (t *task) noteJob(j *client.Job, paths []string) {
	if j.ListPaths == 0 && !slices.ContainsFunc(paths, glob.Is) {
		return
	}
	t.c.s.started.Add(j.ID, slices.DeleteFunc(t.who.Roots(access.Load), func(root string) bool {
		return !slices.ContainsFunc(paths, func(p string) bool { return nspath.Within(p, root) })
	}))
}

// getsRecalls reports whether this watcher is sent recalls now. They name the files of all users,
// and are useless to a client that gets no descriptors.
func (t *task) getsRecalls() bool {
	if t.c.passFDs {
		return true
	}
	who, err := t.c.s.deps.Judge.User(t.wait(), t.c.uid)
	return err == nil && who.ReadsAll()
}
