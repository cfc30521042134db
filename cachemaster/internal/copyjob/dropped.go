package copyjob

import (
	"cmp"
	"context"

	"millrace/cachemaster/internal/manifest"
	"millrace/internal/errs"
)

// dropped finds the links and special files that only the target's manifest had, and that its next one lacks or changes. There is
// nothing to move for them, so the backup directory gets a manifest that has them.
type dropped struct {
	old   layers // empty without a backup directory
	found []*record
	err   error
}

func (d *dropped) open(ctx context.Context, c *Copy, old []*manifestFile) {
	d.old = layers{side: c.target, broken: func(_ *layer, err error) { d.err = err }}
	if c.job.BackupDir != "" && len(old) > 0 {
		d.old.push(ctx, old[0], "")
	}
}

// pass is told of each record of the new manifest, in their order, and of nil at its end.
func (d *dropped) pass(next *record) {
	for key, ok := d.old.first(); ok && (next == nil || key <= next.key); key, ok = d.old.first() {
		r := d.old.take(key)
		same := next != nil && next.key == key && next.kind == r.kind && next.link == r.link && next.device == r.device
		switch {
		case same || !isOnlyRecorded(r):
		case len(d.found) == maxGroups:
			d.err = errs.Errorf(errs.NoSpace, "more than %d links would go to the backup directory", maxGroups).
				WithHint("copy the subdirectories by jobs of their own")
		default:
			d.found = append(d.found, r)
		}
	}
}

// isOnlyRecorded reports whether the under-store of a manifest has nothing for one of its records.
func isOnlyRecorded(r *record) bool {
	return !r.isRegular() && !r.isDir() && (r.withheld || !holds(r.from.mount, r.kind))
}

// backUp adds what was found to the manifest of the backup directory. As with files, each replaces what had its name there.
func (d *dropped) backUp(ctx context.Context, c *Copy) error {
	if d.pass(nil); d.err != nil || len(d.found) == 0 {
		return d.err
	}
	if err := c.makeBackupDir(ctx, ""); err != nil {
		return err
	}
	dir := &Copy{Deps: c.Deps, job: c.job, to: c.to, target: side{Deps: &c.Deps, root: string(c.job.BackupDir)}}
	found := func(yield func(*node, error) bool) {
		for _, r := range d.found {
			if !yield(&node{record: *r}, nil) {
				return
			}
		}
	}
	return dir.writeManifest(ctx, func(w *manifest.Writer) error {
		for p, err := range join(found, dir.target.view(ctx)) {
			switch {
			case err != nil:
			case p.a != nil && p.b != nil && p.b.stored != nil:
				err = cmp.Or(dir.remove(ctx, p.b), w.Add(p.a.line()))
			case p.a != nil:
				err = w.Add(p.a.line())
			case p.b.manifest != nil:
				err = w.Add(p.b.manifest.line())
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}
