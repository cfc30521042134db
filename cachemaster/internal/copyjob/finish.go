package copyjob

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"millrace/api"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/loadjob"
)

// manifestBuffer is the size of the messages in which a manifest is sent.
const manifestBuffer = 256 << 10

// Accounts are a job's. Their functions are safe for concurrent use.
type Accounts struct {
	Fail func(loadjob.Failure)
	// Removing is called before anything is removed, and NotRemoved afterwards with what has stayed.
	Removing, NotRemoved func(Tally)
}

// Finish does what follows when all files of List have been copied, or have failed.
func (c *Copy) Finish(ctx context.Context, to Accounts) {
	fail := func(name string, err error) {
		if err != nil && ctx.Err() == nil {
			to.Fail(loadjob.Failure{Path: name, Err: asFailure(err)})
		}
	}
	// An error only says that mounts may need a moment more.
	defer c.AwaitHolders(ctx, "", nil, []string{c.target.root}) //nolint:errcheck // see above
	if !c.planned {
		return
	}
	// Files that are gone are no failure, unless all are.
	if root, err := c.source.stat(ctx, ""); err != nil || root == nil && c.stored {
		fail(c.source.root, cmp.Or[error](err, errs.Errorf(errs.NotFound, "it was removed or unbound while it was copied")))
		return
	}
	fail(c.target.root, c.prune(ctx, to))
	var failed sync.Map // a name fails once, however often the pass is repeated
	fail(c.target.path(ManifestName), c.retry(ctx, func() error {
		return c.finish(ctx, func(name string, err error) {
			if _, again := failed.LoadOrStore(name, true); !again {
				fail(name, err)
			}
		})
	}))
}

// finisher is the last pass.
type finisher struct {
	*Copy

	fail     func(name string, err error)
	manifest *manifestWriter // nil if the target gets none
	changes  *errgroup.Group
	dirs     []pair           // whose attributes are set when the pass leaves them, the innermost last
	groups   map[string]*node // the target's first name of each file with several; nil if it lacks that
}

func (c *Copy) finish(ctx context.Context, fail func(string, error)) error {
	old, _, _, err := c.target.findManifest(ctx)
	if err != nil || old == nil && !c.described {
		return err
	}
	root, err := c.source.stat(ctx, "")
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx) // without its end, a manifest is not stored
	defer cancel()
	f := &finisher{Copy: c, fail: fail, changes: &errgroup.Group{}, groups: make(map[string]*node)}
	f.changes.SetLimit(changesAtOnce)
	store := func() error { return nil }
	if c.to.Native == nil && (root == nil || root.isDir()) {
		store, err = f.beginManifest(ctx)
	}
	if err == nil {
		err = f.run(ctx)
	}
	if err == nil {
		err = store()
	}
	if err == nil && len(f.dirs) > 0 { // the root, whose time the manifest has changed
		f.setAttr(ctx, f.dirs[0], f.manifest != nil)
	}
	return cmp.Or(f.changes.Wait(), err)
}

// beginManifest returns what stores it.
func (f *finisher) beginManifest(ctx context.Context) (store func() error, _ error) {
	old, err := f.target.stat(ctx, ManifestName)
	if err != nil {
		return nil, err
	}
	if old != nil && old.ticket == nil {
		return nil, errs.Errorf(errs.Exists, "it is no regular file").WithHint("remove it")
	}
	worker, err := f.Worker(ctx)
	if err != nil {
		return nil, err
	}
	remote := &remoteWriter{target: f.targetOf(ManifestName, old)}
	if remote.stream, err = worker.WriteManifest(ctx); err != nil {
		return nil, err
	}
	if keepsAttr(f.to) { // it names what private directories hold
		remote.target.Attr = &api.AttrChange{Mode: new(uint32(0o600))}
	}
	buffer := bufio.NewWriterSize(remote, manifestBuffer)
	f.manifest, err = newManifestWriter(buffer)
	return func() error {
		defer f.wrote(ManifestName)
		if err := cmp.Or(f.manifest.close(), buffer.Flush()); err != nil {
			return err
		}
		_, err := remote.stream.CloseAndRecv()
		return err
	}, err
}

func (f *finisher) run(ctx context.Context) error {
	for p, err := range join(f.source.view(ctx), f.target.view(ctx)) {
		var r *record
		if err == nil {
			r, err = f.visit(ctx, p)
		}
		if err == nil && r != nil && f.manifest != nil {
			err = f.manifest.add(r)
		}
		if err != nil {
			return err
		}
	}
	f.leave(ctx, "")
	return nil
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
	switch {
	case !stored || !keepsAttr(f.to) || dst.stored.kind != src.kind:
	case src.isDir():
		f.dirs = append(f.dirs, p)
	default:
		f.setAttr(ctx, p, false)
	}
	r := src.record
	if r.isRegular() && (dst.stored.size != r.size || keepsAttr(f.to) && !sameTime(r.attr.MTime, dst.stored.attr.MTime)) {
		r.size, r.attr.MTime, r.group = dst.stored.size, dst.attr.MTime, "" // the target has an earlier version
	}
	return &r, nil
}

// kept returns what the old manifest says of a name that is not copied, unless that is gone.
func (f *finisher) kept(p pair) *record {
	dst := p.b
	if dst == nil || dst.manifest == nil {
		return nil
	}
	if dst.stored == nil && (dst.isRegular() || p.a == nil && f.pruned && f.job.Options.TakesName(f.source.path(dst.key))) {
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
			f.groups[src.group] = &node{record: record{key: dst.key}, stored: &stored{inode: dst.stored.inode}}
		}
	}
	inDir := len(f.dirs) > 0 && f.dirs[len(f.dirs)-1].a.key == src.key[:strings.LastIndexByte(src.key, '/')+1]
	if first == nil || !inDir || dst != nil && dst.stored.inode.Number == first.stored.inode.Number {
		return later, nil
	}
	f.dirs[len(f.dirs)-1].b.stored.attr.MTime = nil // which changes now
	if dst != nil {
		if err := f.remove(ctx, dst); err != nil {
			return true, err
		}
	}
	return true, f.Trees.Link(ctx, f.place(src.key), f.target.path(first.key))
}

// leave ends the directories that a key is not in.
func (f *finisher) leave(ctx context.Context, key string) {
	for len(f.dirs) > 0 && !strings.HasPrefix(key, f.dirs[len(f.dirs)-1].a.key) {
		f.setAttr(ctx, f.dirs[len(f.dirs)-1], false)
		f.dirs = f.dirs[:len(f.dirs)-1]
	}
}
