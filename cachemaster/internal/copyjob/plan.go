package copyjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"unicode/utf8"

	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
	"millrace/loadjob"
)

// maxGroups bounds the files with several names that a pass remembers. Further ones become a file
// for each name, which fails the job.
const maxGroups = 1 << 20

// end stands for a key that is in no directory, not even the root.
const end = "\x00"

var errMissing = errs.Errorf(errs.Corrupt, "the copy's manifest names this file, and it is not there").
	WithHint("it was removed from the copy: leave it out with --exclude")

// List implements loadjob.Source for a job whose one path is the source. It lists that from its
// beginning, and changes and yields only what comes behind after, or what CatchUp or Prune has announced.
func (c *Copy) List(ctx context.Context, _, _, after string) iter.Seq2[loadjob.FileEntry, error] {
	return func(yield func(loadjob.FileEntry, error) bool) {
		p := planner{Copy: c, after: after, groups: make(map[string]bool), shared: make(map[uint64]bool)}
		p.give = func(e loadjob.FileEntry) bool { return yield(e, nil) }
		err := p.run(ctx)
		if err == nil {
			err = p.release(ctx)
		}
		if c.planned = err == nil && !p.over; err != nil && !p.over {
			yield(loadjob.FileEntry{}, err)
		}
	}
}

// planner is the first pass.
type planner struct {
	*Copy

	give  func(loadjob.FileEntry) bool
	lines lines
	held  []loadjob.FileEntry // until the lines are entered
	over  bool                // the caller wants no more
	after string              // the cursor of an earlier leader; empty once the pass is behind it

	dirs   []*dir // that the pass is in, the innermost last
	extras passed // of the target
	groups map[string]bool
	shared map[uint64]bool // the inodes of the target that have several names, and were met

	old      layers // the manifest of a target that has modes in that alone
	oldErr   error  // why it was not read to its end
	narrowed bool   // it was rewritten
}

// dir is a directory of the source.
type dir struct {
	*node

	exists   bool
	inTheWay *node // the target's file of the same name
	wanted   bool  // even if it stays empty
	failed   bool  // nothing is copied below it
}

func (p *planner) yield(e loadjob.FileEntry) {
	if len(p.lines) > 0 {
		p.held = append(p.held, e)
	} else {
		p.over = p.over || !p.give(e)
	}
}

// release enters the lines, and yields what has waited for that.
func (p *planner) release(ctx context.Context) error {
	if err := p.enterLines(ctx, &p.lines); err != nil {
		return err
	}
	for _, e := range p.held {
		p.yield(e)
	}
	p.held = p.held[:0]
	return nil
}

func (p *planner) run(ctx context.Context) error {
	defer p.old.close()
	found := false
	for both, err := range join(p.source.view(ctx), p.target.walk(ctx)) {
		if err == nil {
			found = found || both.a != nil
			err = p.visit(ctx, both)
		}
		if err == nil && max(len(p.lines), len(p.held)) >= linesAtOnce {
			err = p.release(ctx)
		}
		if err != nil || p.over {
			return err
		}
	}
	if !found && !p.catchUp.running { // Prune reports a source that has vanished
		return errs.E(errs.NotFound, "copy", p.source.root, nil)
	}
	return p.leave(ctx, end)
}

func (p *planner) visit(ctx context.Context, both pair) error {
	switch src, dst := both.a, both.b; {
	case src != nil && src.err == nil:
		return p.visitSource(ctx, both)
	case p.deferred: // all else was dealt with before
	case src != nil:
		p.unlisted(src)
	case dst.err == nil: // what cannot be listed there fails when it is written
		if !dst.isDir() {
			p.extras.add(dst)
		}
		if p.spools() && p.mayPrune(dst) {
			return p.extra.add(dst.key)
		}
	}
	return nil
}

// spools reports whether the pass records what pruning goes by.
func (p *planner) spools() bool { return p.job.Delete && !p.deferred && !p.catchUp.running }

// visitSource is visit for a name that the source has.
func (p *planner) visitSource(ctx context.Context, both pair) error {
	src := both.a
	p.stored = p.stored || src.stored != nil
	p.described = p.described || src.manifest != nil || src.stored != nil && !src.stored.isObject
	if err := p.leave(ctx, src.key); err != nil {
		return err
	}
	p.hasFile = p.hasFile || p.isFile(src)
	err := p.plan(ctx, both)
	if p.spools() && !p.stores(src) {
		err = cmp.Or(err, p.unstored.add(src.key))
	}
	if err == nil && src.key == "" {
		err = p.openManifest(ctx, src)
	}
	if err != nil {
		return err
	}
	return p.protect(ctx, src, both.b)
}

// unlisted deals with a node of the source that has an error.
func (p *planner) unlisted(src *node) {
	p.incomplete = cmp.Or(p.incomplete, p.skip(src))
	switch excluded := !p.job.Options.Takes(&loadjob.FileEntry{Path: src.path}, p.job.Started); {
	case errors.Is(src.err, errVanished):
		p.catchUp.dirs++
	case errors.Is(src.err, errSnapshot):
		p.leaveSnapshot(src)
	case excluded && gap(src) == nil:
	case gap(src) == nil:
		p.fail(src.path, fmt.Errorf("%s; to copy without it, use --exclude", src.err.Error()))
	default:
		p.fail(src.path, src.err)
	}
}

// leaveSnapshot reports a snapshot that is not excluded. One that a schedule has made of the source is no failure: it is an
// earlier state of what the job copies, and is meant to expire.
func (p *planner) leaveSnapshot(src *node) {
	if p.catchUp.running || !(&loadjob.Options{Exclude: p.job.Options.Exclude}).TakesName(src.path) {
		return
	}
	var made tree.Snapshot
	at, _ := p.Namespace.PlaceOf(src.path)
	_ = p.Modes.Trees(func(t *tree.Tx) error { // damage stops the master
		made = t.Snapshot(t.At(at.Mount.ID, at.Path).GetSnapshot())
		return nil
	})
	removed := !made.Exists()
	if removed || made.GetSchedule() != 0 && nspath.Within(string(made.GetSource()), p.source.root) {
		p.fail(src.path, src.err)
	} else {
		p.fail(src.path, fmt.Errorf("%s; to copy without it, use --exclude", src.err.Error()))
	}
}

// notDue deals with a name that the target lacks, and that is before the cursor of an earlier leader
// or outside of a retry. It may be the new name of something that would be pruned.
func (p *planner) notDue(ctx context.Context, both pair) error {
	src, name := both.a, p.source.path(both.a.key)
	if !p.job.Delete || src.isDir() {
		return nil
	}
	if blocked, err := p.isBlocked(ctx, both); blocked || err != nil || !p.stores(src) {
		return err
	}
	if p.incomplete == nil {
		p.incomplete = fmt.Errorf("%s was not copied", name)
	}
	if p.job.Scope.Covers(name) {
		p.missed.add(src.key) // further ones are left to the next run, as all that is new
	}
	return nil
}

// plan deals with a name of the source.
func (p *planner) plan(ctx context.Context, both pair) (err error) {
	src, dst := both.a, both.b
	name, taken := p.source.path(src.key), p.takes(src)
	later := taken && p.isLaterName(src)
	shared := p.isShared(src, dst, later)
	due := p.isDue(both)
	if !p.deferred && taken && !due && !later && dst == nil {
		err = p.notDue(ctx, both)
	}
	taken = taken && due
	switch {
	case src.isDir():
		d := &dir{node: src, exists: dst != nil, wanted: taken}
		if file := p.extras.at(src.key); file != nil && file.key+"/" == src.key { // and not in the way of one above
			d.inTheWay = file
		}
		p.dirs = append(p.dirs, d)
		if taken && keepsAttr(p.to) {
			_, err = p.enter(ctx)
		}
	case taken:
		var ready bool
		if ready, err = p.enter(ctx); ready {
			err = p.failure(name, p.copy(ctx, both, later, shared))
		}
	}
	return err
}

// isDue reports whether this pass copies a name of the source.
func (p *planner) isDue(both pair) bool {
	key := both.a.key
	if p.deferred {
		return p.blocked[key] || p.missed[key]
	}
	return p.isAhead(both.a) && p.job.Scope.Covers(p.source.path(key)) && (!p.catchUp.running || both.b == nil)
}

// isAhead reports whether a name comes behind the cursor of an earlier leader.
func (p *planner) isAhead(n *node) bool {
	at, cursor := namespace.Absolute(p.source.root, n.key), p.after
	if at >= cursor {
		p.after = ""
	}
	return at > cursor
}

// gap returns why a node with an error makes a listing incomplete; nil for a snapshot, and for a name
// that no tree of files can hold.
func gap(n *node) error {
	if (loadjob.Failure{Err: n.err}).LeftOut() {
		return nil
	}
	return fmt.Errorf("%s", loadjob.Failure{Path: n.path, Err: n.err})
}

// fail yields a failure, unless an earlier leader has counted it.
func (p *planner) fail(name string, err error) {
	if name > p.after {
		p.yield(loadjob.FileEntry{Path: name, Err: err})
	}
}

// failure makes an error that of one name, unless the under-store is away.
func (p *planner) failure(name string, err error) error {
	if err == nil || namespace.Passing(err) {
		return err
	}
	p.fail(name, loadjob.AsFailure(err))
	return nil
}

// isLaterName reports whether a file becomes a hard link in the last pass.
func (p *planner) isLaterName(src *node) bool {
	if p.to.Native == nil || src.group == "" || src.ticket == nil {
		return false
	}
	met := p.groups[src.group]
	if len(p.groups) < maxGroups {
		p.groups[src.group] = true
	}
	return met
}

// isShared reports whether to write the target's file would change a name that has other bytes in
// the source.
func (p *planner) isShared(src, dst *node, later bool) bool {
	if dst == nil || dst.ticket == nil || dst.stored.inode.Links < 2 || later {
		return false
	}
	met := p.shared[dst.stored.inode.Number] || len(p.shared) == maxGroups
	if !met {
		p.shared[dst.stored.inode.Number] = true
	}
	return met || src.group == ""
}

// leave ends the directories that a key is not in. One of an object store that has stayed empty
// gets a marker.
func (p *planner) leave(ctx context.Context, key string) error {
	for len(p.dirs) > 0 && (key == end || !strings.HasPrefix(key, p.dirs[len(p.dirs)-1].key)) {
		if d := p.dirs[len(p.dirs)-1]; d.wanted && !d.exists {
			ready, err := p.enter(ctx)
			if ready {
				err = p.failure(p.source.path(d.key), p.mkdir(ctx, &d.record))
			}
			if err != nil {
				return err
			}
		}
		p.dirs = p.dirs[:len(p.dirs)-1]
	}
	return nil
}

// enter makes the directories that the pass is in, and reports whether they are there.
func (p *planner) enter(ctx context.Context) (bool, error) {
	for _, d := range p.dirs {
		var err error
		if !d.exists && !d.failed {
			if err = p.checkName(d.key); err == nil && d.inTheWay != nil {
				err = p.discard(ctx, d.inTheWay)
			}
			if err == nil && keepsAttr(p.to) {
				err = p.mkdir(ctx, &d.record)
			} else if err == nil {
				change := p.changeFor(&d.record)
				change.made = true
				err = p.note(ctx, &p.lines, change)
			}
			d.exists, d.failed = err == nil, err != nil
		}
		if d.failed {
			return false, p.failure(p.source.path(d.key), err)
		}
	}
	return true, nil
}

// copy makes room for a name that is no directory, and makes it or yields it.
func (p *planner) copy(ctx context.Context, both pair, later, shared bool) error {
	src, dst := both.a, both.b
	switch {
	case src.isRegular() && src.ticket == nil:
		return errMissing
	case dst == nil:
		if err := p.checkName(src.key); err != nil && p.stores(src) {
			return err
		}
		if blocked, err := p.isBlocked(ctx, both); blocked || err != nil {
			return err
		}
	case shared || p.differs(src, dst):
		if err := p.discard(ctx, dst); err != nil {
			return err
		}
		dst = nil
	}
	switch {
	case later:
	case src.isRegular():
		return p.yieldFile(ctx, &File{source: src, old: dst})
	case dst == nil && holds(p.to, src.kind):
		return p.makeOrWithhold(ctx, &src.record)
	}
	return nil
}

func (p *planner) makeOrWithhold(ctx context.Context, r *record) error {
	warning := p.whyWithheld(r)
	if warning == nil {
		return p.makeSpecial(ctx, r)
	}
	if !p.catchUp.running { // which would report it again
		p.fail(p.source.path(r.key), warning)
	}
	return nil
}

func (p *planner) yieldFile(ctx context.Context, f *File) error {
	err := p.authorize(ctx, f)
	if err == nil {
		err = p.noteFile(ctx, &p.lines, f)
	}
	if err == nil {
		e := p.entryOf(f.source)
		e.Data = f
		p.yield(e)
	}
	return err
}

// checkName refuses a new name that object stores do not allow. Some servers would take it, and then fail
// every listing of the copy.
func (p *planner) checkName(key string) error {
	if utf8.ValidString(key) || !ufskind.Of(p.to.URI).Bucket {
		return nil
	}
	return errs.Errorf(errs.Invalid, "its name is not UTF-8, which object stores require").WithHint("rename it, or leave it out with --exclude")
}

// isBlocked reports whether the target has a directory under the name of something else. That name is
// deferred until the directory is pruned, or else it is an error.
func (p *planner) isBlocked(ctx context.Context, both pair) (bool, error) {
	key := both.a.key
	if !mayBeDir(key, both.nextB) {
		return false, nil
	}
	switch there, err := p.target.stat(ctx, key); {
	case err != nil || there == nil || !there.isDir():
		return false, err
	case p.job.Delete && !p.deferred && p.blocked.add(key):
		return true, nil
	}
	refusal := errs.Errorf(errs.IsDir, "the target has the directory %s in its place", p.target.path(key))
	if p.job.Delete {
		return true, refusal.WithHint("--delete has left it, because of a failure or a filter: remove it, or run the copy again")
	}
	return true, refusal.WithHint("remove that, or copy with --delete")
}
