package copyjob

import (
	"cmp"
	"context"
	"errors"
	"path"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/internal/changes"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/ufs"
)

// Check refuses a copy that cannot be made as things are now, and returns the target's mount.
func Check(ctx context.Context, ns *namespace.Namespace, stores *namespace.Stores, st *fsm.State, c fsm.Copy) (fsm.Mount, error) {
	if c.MaxDelete != nil && (*c.MaxDelete < 0 || !c.Delete) {
		return fsm.Mount{}, errs.Errorf(errs.Invalid, "--max-delete needs --delete, and a number from 0 on")
	}
	source, target, backups := string(c.Source), string(c.Target), string(c.BackupDir)
	to, err := checkTarget(ns, source, target)
	if err != nil {
		return to.Mount, err
	}
	from, err := checkTypes(ctx, ns, source, target)
	if err != nil {
		return to.Mount, err
	}
	o := overlapCheck{stores: stores, state: st, source: source, probes: from == ufs.Dir && (c.Delete || backups != "")}
	if err := o.refuse(ctx, to); err != nil || backups == "" {
		return to.Mount, err
	}
	at, err := checkBackupDir(ctx, ns, c, to.Mount)
	if err == nil {
		err = o.refuse(ctx, at)
	}
	return to.Mount, errs.Wrap(err, "back up to", backups)
}

func checkBackupDir(ctx context.Context, ns *namespace.Namespace, c fsm.Copy, target fsm.Mount) (namespace.Place, error) {
	dir := string(c.BackupDir)
	at, err := checkTarget(ns, string(c.Source), dir)
	if err != nil {
		return at, err
	}
	if at.Mount.ID != target.ID || overlap(dir, string(c.Target)) {
		return at, errs.Errorf(errs.Invalid, "it must be beside %s, in the under-store at %s", c.Target, target.Path).WithHint("name another --backup-dir")
	}
	there, err := statPlain(ctx, ns, dir)
	if there == ufs.File {
		err = errs.Errorf(errs.NotDir, "it is a file").WithHint("name another --backup-dir")
	}
	return at, err
}

// checkTarget returns the place of a path that a copy writes.
func checkTarget(ns *namespace.Namespace, source, target string) (namespace.Place, error) {
	if err := cmp.Or(namespace.CheckPath(source), namespace.CheckPath(target)); err != nil {
		return namespace.Place{}, err
	}
	to, bound := ns.PlaceOf(target)
	switch {
	case overlap(source, target):
		return to, errOverlap(source, target)
	case !bound:
		return to, errs.Errorf(errs.ReadOnly, "no under-store is bound at %s or above it", target).WithHint("bind one with `millrace ufs add`")
	case !ufs.Writable(to.Mount.Options):
		return to, errs.Errorf(errs.ReadOnly, "the under-store at %s is read-only", to.Mount.Path).
			WithHint("to allow writing: millrace ufs set " + string(to.Mount.Path) + " write=through")
	case ns.MountBelow(target, "") != "":
		return to, errs.Errorf(errs.Invalid, "another under-store is bound within the target, at %s", ns.MountBelow(target, "")).WithHint("copy to a path in one under-store")
	}
	return to, nil
}

// checkTypes returns that of the source.
func checkTypes(ctx context.Context, ns *namespace.Namespace, source, target string) (ufs.Type, error) {
	from, err := statPlain(ctx, ns, source)
	if err != nil {
		return from, err
	}
	there, err := statPlain(ctx, ns, target)
	switch {
	case from == ufs.File && there == ufs.Dir:
		err = errs.Errorf(errs.IsDir, "%s is a file, and %s is a directory", source, target).WithHint("name the new file: " + path.Join(target, path.Base(source)))
	case from == ufs.Dir && there == ufs.File:
		err = errs.Errorf(errs.NotDir, "%s is a directory, and %s is a file", source, target).WithHint("remove the file, or copy to another path")
	}
	return from, err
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
