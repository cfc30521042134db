package cachemaster

import (
	"path"
	"slices"
	"strings"

	"millrace/api"
	"millrace/cachemaster/namespace"
	"millrace/internal/access"
)

// edits wants a write grant at every name that a request changes.
func edits(c *caller, request any) error {
	r := request.(*api.EditRequest)
	p, to := string(r.GetPath()), string(r.GetTo())
	if err := c.rights.Check(access.Write, p); err != nil {
		return err
	}
	if r.GetOp() == api.EditOp_EDIT_OP_RENAME {
		// It may be a link, which in place of the root of a grant would lead to its neighbors.
		if err := c.rights.Check(access.Write, to); err != nil {
			return err
		}
		return c.rights.Check(access.Write, path.Dir(to))
	}
	// Under-stores follow links, and grants are about the path that is asked for. Only a
	// link that leads downward stays within a grant wherever it is moved to later.
	if r.GetOp() == api.EditOp_EDIT_OP_SYMLINK {
		needed := path.Dir(p)
		if places := namespace.Covering(c.state, p); len(places) > 0 && (path.IsAbs(to) || slices.Contains(strings.Split(to, "/"), "..")) {
			needed = string(places[0].Mount.Path)
		}
		if !c.rights.May(access.Write, needed) {
			return forbidden("a link to %q could lead anywhere in %s, which %s may not write", to, needed, c.rights.Name)
		}
	}
	return nil
}

// removals returns the single removals that a batch stands for.
func removals(r *api.RemoveFilesRequest) []*api.EditRequest {
	all := make([]*api.EditRequest, len(r.GetFiles()))
	for i, f := range r.GetFiles() {
		all[i] = &api.EditRequest{Op: api.EditOp_EDIT_OP_REMOVE, Path: []byte(path.Join(string(r.GetPath()), string(f.GetName())))}
	}
	return all
}

// removesFiles wants a write grant at the directory, which a batch locks, and what the
// removal of each file wants.
func removesFiles(c *caller, request any) error {
	r := request.(*api.RemoveFilesRequest)
	err := c.rights.Check(access.Write, string(r.GetPath()))
	for _, one := range removals(r) {
		if err == nil {
			err = edits(c, one)
		}
	}
	return err
}

// viewWritable leaves Entry.Writable set only where the caller has a write grant. Entries
// are made for each answer.
func (c *caller) viewWritable(reply any) {
	var entries []*api.Entry
	switch r := reply.(type) {
	case interface{ GetEntry() *api.Entry }:
		entries = []*api.Entry{r.GetEntry()}
	case *api.ListReply:
		entries = r.GetEntries()
	}
	for _, e := range entries {
		if e.GetWritable() {
			e.Writable = c.rights.May(access.Write, string(e.GetPath()))
		}
	}
}
