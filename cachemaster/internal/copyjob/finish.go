package copyjob

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"millrace/cachemaster/internal/manifest"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/loadjob"
)

// Accounts are a job's. Their functions are safe for concurrent use.
type Accounts struct {
	Fail   func(loadjob.Failure)
	Failed func() bool  // anything, also under an earlier leader
	Gone   func() int64 // the files that have vanished before their copies
	// Removing is called before anything is removed, and NotRemoved afterwards with what has stayed.
	Removing, NotRemoved func(Tally)
}

func (a Accounts) fail(ctx context.Context, name string, err error) {
	if err != nil && ctx.Err() == nil {
		a.Fail(loadjob.Failure{Path: name, Err: loadjob.AsFailure(err)})
	}
}

// Finish is the last pass.
func (c *Copy) Finish(ctx context.Context, to Accounts) {
	changed := []string{c.target.root}
	if c.job.BackupDir != "" {
		changed = append(changed, string(c.job.BackupDir))
	}
	// An error only says that mounts may need a moment more.
	defer c.AwaitHolders(ctx, "", nil, changed) //nolint:errcheck // see above
	if !c.planned {
		return
	}
	var failed sync.Map // a name fails once, however often the pass is repeated
	to.fail(ctx, c.target.path(ManifestName), c.retry(ctx, func() error {
		return c.finish(ctx, !to.Failed(), func(name string, err error) {
			if _, again := failed.LoadOrStore(name, true); !again {
				to.fail(ctx, name, err)
			}
		})
	}))
	to.fail(ctx, c.target.root, c.saveIndex(ctx))
}

// finisher is the last pass.
type finisher struct {
	*Copy

	fail     func(name string, err error)
	manifest *manifest.Writer // nil if the target gets none
	dropped  dropped
	lines    lines
	whole    bool // nothing has failed, so the target has no earlier versions
	changes  *errgroup.Group
	dirs     []pair           // whose attributes are set when the pass leaves them, the innermost last
	groups   map[string]*node // the target's first name of each file with several; nil if it lacks that
	split    bool             // there are more such files than groups takes
}

var errSplit = errs.Errorf(errs.NoSpace, "a job keeps the hard links of %d files; further names have become separate files", maxGroups).
	WithHint("copy the subdirectories by jobs of their own")

func (c *Copy) finish(ctx context.Context, whole bool, fail func(string, error)) error {
	old, err := c.target.findManifests(ctx)
	if err != nil || old == nil && !c.described {
		return err
	}
	root, err := c.source.stat(ctx, "")
	if err != nil {
		return err
	}
	f := &finisher{Copy: c, fail: fail, whole: whole, changes: &errgroup.Group{}, groups: make(map[string]*node)}
	f.changes.SetLimit(changesAtOnce)
	if c.to.Native == nil && (root == nil || root.isDir()) {
		err = c.writeManifest(ctx, func(w *manifest.Writer) error {
			f.manifest = w
			f.dropped.open(ctx, c, old)
			defer f.dropped.old.close()
			if err := cmp.Or(f.run(ctx), f.changes.Wait()); err != nil { // a later change would count as somebody else's
				return err
			}
			return f.dropped.backUp(ctx, c)
		})
	} else {
		err = f.run(ctx)
	}
	if err == nil && len(f.dirs) > 0 { // the root, whose time the manifest has changed
		f.setAttr(ctx, f.dirs[0], f.manifest != nil)
	}
	return cmp.Or(f.changes.Wait(), err)
}

func (f *finisher) run(ctx context.Context) error {
	for p, err := range join(f.source.view(ctx), f.markListed(f.target.view(ctx))) {
		var r *record
		if err == nil {
			r, err = f.visit(ctx, p)
		}
		if err == nil && r != nil && f.manifest != nil {
			f.dropped.pass(r)
			err = f.manifest.Add(r.line())
		}
		if err == nil && len(f.lines) >= linesAtOnce {
			err = f.enterLines(ctx, &f.lines)
		}
		if err != nil {
			return err
		}
	}
	f.leave(ctx, "")
	return f.enterLines(ctx, &f.lines)
}

// markListed sets wasListed in the nodes of the target.
func (f *finisher) markListed(target nodes) nodes {
	if f.unstored.isEmpty() {
		return target
	}
	return func(yield func(*node, error) bool) {
		for p, err := range join(target, f.unstored.all) {
			if p.a != nil {
				p.a.wasListed = p.b != nil
			}
			if (p.a != nil || err != nil) && !yield(p.a, err) {
				return
			}
		}
	}
}

// visit returns what the manifest says of a key; nil if nothing.
func (f *finisher) visit(ctx context.Context, p pair) (r *record, err error) {
	src, stored := p.a, p.b != nil && p.b.stored != nil
	switch {
	case src != nil && src.err != nil:
		if f.pruned = f.pruned && gap(src) == nil; gap(src) != nil && f.incomplete == nil && !errors.Is(src.err, errVanished) {
			f.fail(src.path, src.err)
		}
	case src == nil, src.isRegular() && src.ticket == nil, !f.takes(src) && (!src.isDir() || !stored):
		r = f.kept(p)
	default:
		r, err = f.complete(ctx, p, stored)
	}
	return r, err
}

// complete is visit for a name that the job copies. stored says that the target has it.
func (f *finisher) complete(ctx context.Context, p pair, stored bool) (*record, error) {
	src, dst := p.a, p.b
	f.leave(ctx, src.key)
	later, err := f.link(ctx, p)
	if later || src.isRegular() && (!stored || !dst.stored.isRegular()) { // it is new, or has failed
		return nil, f.failure(src, err)
	}
	if err := f.source.addXattrs(ctx, src); err != nil {
		return f.kept(p), f.failure(src, err)
	}
	size := src.size
	if src.isRegular() {
		f.matchVersion(src, dst)
	}
	src.withheld = !stored && f.whyWithheld(&src.record) != nil
	unknown := src.private
	switch src.private = false; { // what exists keeps its mode
	case !stored || !keepsAttr(f.to) || dst.stored.kind != src.kind:
	case src.isDir():
		f.dirs = append(f.dirs, p)
	default:
		f.setAttr(ctx, p, false)
	}
	if unknown {
		return f.kept(p), nil
	}
	return &src.record, f.failure(src, f.noteLast(ctx, p, size))
}

// noteLast is note for the last pass. size is that of the source's file.
func (f *finisher) noteLast(ctx context.Context, p pair, size int64) error {
	src, dst := p.a, p.b
	if dst == nil || dst.stored == nil || dst.stored.kind != src.kind {
		return nil
	}
	change := f.changeFor(&src.record)
	change.last = f.whole || src.isDir() || dst.stored.size == size && src.stored != nil && dst.stored.modified.After(src.stored.modified)
	if err := f.note(ctx, &f.lines, change); !errors.Is(err, errs.Permission) { // as with cp -p into somebody else's directory
		return err
	}
	return nil
}

// matchVersion makes the record of a file fit the target, if that has another version than the record
// describes. That version keeps its owner, and gains no permission.
func (f *finisher) matchVersion(src, dst *node) {
	other := dst.stored.size != src.size || keepsAttr(f.to) && !sameTime(src.attr.MTime, dst.stored.attr.MTime)
	if other {
		src.size, src.attr.MTime, src.group = dst.stored.size, dst.attr.MTime, ""
	}
	if has := dst.stored.attr; (other || src.newer) && has.Mode != nil {
		src.attr.Mode, src.attr.UID, src.attr.GID = masked(cmp.Or(src.attr.Mode, has.Mode), *has.Mode), has.UID, has.GID
		if other {
			src.attr.ACL = agreedACL(src.attr, has)
		}
	}
}

// kept returns what the old manifest says of a name that is not copied, unless that is gone.
func (f *finisher) kept(p pair) *record {
	dst := p.b
	if dst == nil || dst.manifest == nil {
		return nil
	}
	if dst.stored == nil && (dst.isRegular() || p.a == nil && f.pruned && !dst.wasListed && f.mayPrune(dst)) {
		return nil
	}
	return &dst.record
}

// failure makes an error that of one name, unless the under-store is away or the name is gone.
func (f *finisher) failure(src *node, err error) error {
	if namespace.Passing(err) {
		return err
	}
	if err != nil && !errors.Is(err, errs.NotFound) {
		f.fail(f.source.path(src.key), err)
	}
	return nil
}

// link makes a later name of a file, and reports whether it is one.
func (f *finisher) link(ctx context.Context, p pair) (later bool, _ error) {
	src, dst := p.a, p.b
	if f.to.Native == nil || src.group == "" {
		return false, nil
	}
	if dst != nil && dst.ticket == nil {
		dst = nil
	}
	first, later := f.groups[src.group]
	if !later && len(f.groups) < maxGroups {
		f.groups[src.group] = nil
		if dst != nil {
			f.groups[src.group] = &node{key: dst.key, stored: &stored{inode: dst.stored.inode}}
		}
	} else if !later && !f.split {
		f.split = true
		f.fail(f.source.path(src.key), errSplit)
	}
	inDir := len(f.dirs) > 0 && f.dirs[len(f.dirs)-1].a.key == src.key[:strings.LastIndexByte(src.key, '/')+1]
	if first == nil || !inDir || dst != nil && dst.stored.inode.Number == first.stored.inode.Number {
		return later, nil
	}
	f.dirs[len(f.dirs)-1].b.stored.attr.MTime = nil // which changes now
	if dst != nil {
		if err := f.discard(ctx, dst); err != nil {
			return true, err
		}
	}
	return true, f.Trees.Link(f.asUser(ctx), f.place(src.key), f.target.path(first.key))
}

// leave ends the directories that a key is not in.
func (f *finisher) leave(ctx context.Context, key string) {
	for len(f.dirs) > 0 && !strings.HasPrefix(key, f.dirs[len(f.dirs)-1].a.key) {
		f.setAttr(ctx, f.dirs[len(f.dirs)-1], false)
		f.dirs = f.dirs[:len(f.dirs)-1]
	}
}
