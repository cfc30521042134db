package copyjob

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/internal/changes"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/ufs"
)

// Check refuses a copy that cannot be made as things are now, and returns the target's mount.
func Check(ctx context.Context, ns *namespace.Namespace, st *fsm.State, c fsm.Copy) (fsm.Mount, error) {
	source, target := string(c.Source), string(c.Target)
	if err := cmp.Or(namespace.CheckPath(source), namespace.CheckPath(target)); err != nil {
		return fsm.Mount{}, err
	}
	to, bound := ns.PlaceOf(target)
	overlaps := func(from namespace.Place) bool { return overlap(location(from), location(to)) }
	switch {
	case overlap(source, target), bound && slices.ContainsFunc(namespace.Covering(st, source), overlaps):
		return to.Mount, errs.Errorf(errs.Invalid, "%s and %s are the same, or one lies in the other", source, target).WithHint("copy to a path beside the source")
	case !bound:
		return to.Mount, errs.Errorf(errs.ReadOnly, "no under-store is bound at %s or above it", target).WithHint("bind one with `millrace ufs add`")
	case !ufs.Writable(to.Mount.Options):
		return to.Mount, errs.Errorf(errs.ReadOnly, "the under-store at %s is read-only", to.Mount.Path).
			WithHint("to allow writing: millrace ufs set " + string(to.Mount.Path) + " write=through")
	case ns.MountBelow(target, "") != "":
		return to.Mount, errs.Errorf(errs.Invalid, "another under-store is bound within the target, at %s", ns.MountBelow(target, "")).WithHint("copy to a path in one under-store")
	}
	from, err := statPlain(ctx, ns, source)
	if err != nil {
		return to.Mount, err
	}
	there, err := statPlain(ctx, ns, target)
	switch {
	case from == ufs.File && there == ufs.Dir:
		err = errs.Errorf(errs.IsDir, "%s is a file, and %s is a directory", source, target).WithHint("name the new file: " + path.Join(target, path.Base(source)))
	case from == ufs.Dir && there == ufs.File:
		err = errs.Errorf(errs.NotDir, "%s is a directory, and %s is a file", source, target).WithHint("remove the file, or copy to another path")
	}
	return to.Mount, err
}

func overlap(a, b string) bool { return nspath.Within(a, b) || nspath.Within(b, a) }

// location returns a path that is the same for one directory of an under-store that is bound twice.
func location(at namespace.Place) string {
	store := at.Mount.URI
	if at.Mount.Native != nil {
		store += string(at.Mount.Path)
	}
	return path.Join("/", strings.TrimRight(at.Mount.Options["endpoint"], "/")+"\x00", store, at.Path)
}

// statPlain returns the type of a path; 0 if nothing is there. It refuses one that leads through a
// symbolic link, which could be into the other side of the copy.
func statPlain(ctx context.Context, ns *namespace.Namespace, p string) (own ufs.Type, _ error) {
	at, _ := ns.PlaceOf(p)
	for up := range changes.Upward(p) {
		if up != p && (!keepsAttr(at.Mount) || !nspath.StrictlyWithin(up, string(at.Mount.Path))) {
			break
		}
		switch f, err := ns.Stat(ctx, up, true); {
		case errors.Is(err, errs.NotFound):
		case err != nil:
			return 0, err
		case f.Info.Attr != nil && f.Info.Attr.Link != "":
			return 0, errs.Errorf(errs.Invalid, "%s is a symbolic link to %s", up, f.Info.Attr.Link).WithHint("name the path that it leads to")
		case up == p:
			own = f.Info.Type
		}
	}
	return own, nil
}
