package access

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"millrace/internal/errs"
)

// Op is a kind of change, as far as rights tell them apart.
type Op uint8

// The kinds of change.
const (
	// Modify creates, writes or removes Path, or sets its attributes.
	Modify Op = iota
	// Rename moves Path to To.
	Rename
	// Symlink makes Path a symbolic link with the target To.
	Symlink
	// RemoveInBatch removes Path together with other files of its directory.
	RemoveInBatch
)

// Change is a change of the namespace.
type Change struct {
	Op       Op
	Path, To string
	// Root is, for Symlink, where the under-store of Path is bound. Empty stands for "/".
	Root string
}

// Authorize returns errs.Permission unless the rights allow a change. Masters, workers and
// gateways all decide by it, so that no way in allows what another refuses.
//
// Under-stores follow symbolic links, and grants are about the path that is asked for. So
// nobody may put a link where it leads out of their grants, now or after a later rename.
func (r Rights) Authorize(c Change) error {
	if err := r.Check(Write, c.Path); err != nil {
		return err
	}
	switch c.Op {
	case Rename:
		if err := r.Check(Write, c.To); err != nil {
			return err
		}
		// A link in place of the root of a grant would lead to its neighbors.
		return r.Check(Write, path.Dir(c.To))
	case Symlink:
		reach := path.Dir(c.Path)
		if LeadsAnywhere(c.To) {
			if reach = path.Join("/", c.Root); r.Scope != "" && !covers(r.Scope, reach) {
				return errs.E(errs.Permission, "", "", fmt.Errorf("a link to %q could lead out of the volume %s", c.To, r.Scope))
			}
		}
		if !r.May(Write, reach) {
			return errs.E(errs.Permission, "", "", fmt.Errorf("a link to %q could lead anywhere in %s, which %s may not write", c.To, reach, r.Name))
		}
	case RemoveInBatch: // which locks the directory
		return r.Check(Write, path.Dir(c.Path))
	case Modify:
	}
	return nil
}

// LeadsAnywhere reports whether a symbolic link with a target may lead out of its directory.
func LeadsAnywhere(target string) bool {
	return path.IsAbs(target) || slices.Contains(strings.Split(target, "/"), "..")
}
