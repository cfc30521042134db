package copyjob

import (
	"cmp"
	"context"
	"errors"

	"millrace/cachemaster/edit"
	"millrace/cachemaster/internal/manifest"
	"millrace/cachemaster/namespace"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// Modes are set by the last pass. This is what the first one does so that the files of a run that is
// cut off are not open to more people than in the source.

// openManifest opens that of a bucket for protect. A new copy gets one of its root alone, so that a
// restore knows that the directories had modes.
func (p *planner) openManifest(ctx context.Context, root *node) error {
	if p.to.Native != nil || !root.isDir() || root.attr.Mode == nil || keepsAttr(p.to) && !p.dirs[0].exists {
		return nil
	}
	var old []*manifestFile
	err := p.retry(ctx, func() (err error) {
		old, err = p.target.findManifests(ctx)
		return err
	})
	if err != nil {
		return ifTransient(err)
	}
	if p.continued = len(old) > 0 && old[0].dir == p.target.root; p.dirs[0].exists {
		if err := p.protectInIndex(ctx, root); err != nil { // before a manifest makes it a copy
			return err
		}
	}
	if len(old) == 0 {
		return ifTransient(p.retry(ctx, func() error {
			return p.writeManifest(ctx, func(w *manifest.Writer) error { return w.Add(root.line()) })
		}))
	} else if !keepsAttr(p.to) {
		p.old = layers{side: p.target, broken: func(_ *layer, err error) { p.oldErr = err }}
		p.old.push(ctx, old[0], "")
	}
	return nil
}

// protectInIndex gives its line to a directory that the target has.
func (p *planner) protectInIndex(ctx context.Context, dir *node) error {
	noted := len(p.lines)
	if err := p.note(ctx, &p.lines, p.changeFor(&dir.record)); err != nil || len(p.lines) == noted {
		return err
	}
	defer p.Editor.Closed(p.target.path(dir.key))
	return p.release(ctx)
}

// protect comes before anything is copied into a directory. It takes from the target's the
// permissions that the source's has lost.
func (p *planner) protect(ctx context.Context, src, dst *node) (err error) {
	if !src.isDir() || dst == nil {
		return nil
	}
	if err := p.protectInIndex(ctx, src); errors.Is(err, errs.Permission) {
		p.dirs[len(p.dirs)-1].failed = true
		return p.failure(p.source.path(src.key), err)
	} else if err != nil {
		return err
	}
	switch {
	case src.attr.Mode == nil || p.narrowed:
	case keepsAttr(p.to):
		has := attr.Change{Mode: cmp.Or(dst.attr.Mode, new(uint32(0o755))), ACL: dst.attr.ACL}
		if narrow(&has, p.attrFor(&src.record)) {
			err = p.edit(ctx, src.key, edit.Request{Op: edit.SetAttr, Attr: has})
			p.Editor.Closed(p.target.path(src.key))
		}
	default:
		if has := p.recorded(src.key); narrow(&has, src.attr) {
			p.narrowed, err = true, p.retry(ctx, func() error { return p.narrowManifest(ctx) })
		}
	}
	return ifTransient(cmp.Or(err, p.oldErr))
}

// ifTransient drops the errors that the last pass meets again, and reports.
func ifTransient(err error) error {
	if namespace.Passing(err) {
		return err
	}
	return nil
}

// narrow takes from group and others the permissions that limit lacks, and reports whether there were some.
func narrow(a *attr.Change, limit attr.Change) bool {
	if a.Mode == nil || limit.Mode == nil {
		return false
	}
	old := *a
	a.Mode, a.ACL = masked(a.Mode, *limit.Mode|0o7700), agreedACL(old, limit)
	return *a.Mode != *old.Mode || !sameACLs(*a, old)
}

// recorded returns what the target's manifest has, if anything. Keys come in their order.
func (p *planner) recorded(key string) attr.Change {
	for next, ok := p.old.first(); ok && next <= key; next, ok = p.old.first() {
		if r := p.old.take(next); next == key {
			return r.attr
		}
	}
	return attr.Change{}
}

// narrowManifest writes the target's manifest again, with all modes narrowed to those of the source.
func (p *planner) narrowManifest(ctx context.Context) error {
	return p.writeManifest(ctx, func(w *manifest.Writer) error {
		for both, err := range join(p.source.view(ctx), p.target.view(ctx)) {
			if dst := both.b; dst != nil && dst.manifest != nil && (!dst.newer || dst.isDir()) { // newer objects go by their metadata
				if both.a != nil {
					narrow(&dst.manifest.attr, both.a.attr)
				}
				err = w.Add(dst.manifest.line())
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}
