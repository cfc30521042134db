package namespace

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
	"syscall"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/attrindex"
	"millrace/cachemaster/internal/manifest"
	"millrace/internal/attr"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// How changes that are written through to a bucket change its attribute index.

// AttrLog makes changes of an index durable; see attrindex.Log.
type AttrLog interface {
	Enter(ctx context.Context, m fsm.Mount, x *attrindex.Index, lines ...*manifest.Line) error
}

// UseAttrLog is called before the namespace is used.
func (n *Namespace) UseAttrLog(log AttrLog) { n.attrLog = log }

func (n *Namespace) enter(ctx context.Context, m fsm.Mount, x *mountIndex, lines ...*manifest.Line) error {
	for _, l := range lines {
		l.ChangedNs = n.now().UnixNano()
		if old := x.Get(string(l.Path)); old != nil { // whose writer's clock may be ahead
			l.ChangedNs = max(l.ChangedNs, old.ChangedNs+1)
		}
	}
	return n.attrLog.Enter(ctx, m, x.Index, lines...)
}

// Cause is why a name gets attributes.
type Cause int

// The causes.
const (
	Created   Cause = iota // it is new
	Rewritten              // it has new bytes, and keeps its permissions
	Amended                // only its attributes change
)

// KeepAttr enters a change of the attributes of an object or directory, and sets those that it has then in info. It
// does nothing unless ufs.IndexesAttr.
func (n *Namespace) KeepAttr(ctx context.Context, m fsm.Mount, info *ufs.Info, c attr.Change, why Cause) error {
	l := n.walkOf(m)
	if !ufs.IndexesAttr(m.URI, m.Options) || c.IsZero() && !l.x.isUsed(m) {
		return nil
	}
	if err := l.loadOwn(ctx, info.Path); err != nil {
		return err
	}
	key := lineKey(info)
	old := l.x.Get(key)
	kept := old
	if why == Created || why == Rewritten && old != nil && old.Link != "" {
		kept = nil
	} else if why == Amended {
		var err error
		if kept, err = l.matching(ctx, old, info); err != nil {
			return err
		}
	}
	line := amend(kept, info, c, why)
	if line.Type == "" && old == nil {
		return nil
	}
	err := n.enter(ctx, m, l.x, line)
	if err == nil && line.Type != "" {
		applyLine(info, line)
	}
	return err
}

// loadOwn is load for a change, after which the mount has an index.
func (l *linkWalk) loadOwn(ctx context.Context, p string) error {
	l.mount.Indexed = true
	return l.load(ctx, p)
}

// amend returns a line, which may be nil, after a change. It has no type if it says nothing that a listing does not.
func amend(old *manifest.Line, info *ufs.Info, c attr.Change, why Cause) *manifest.Line {
	kind, usual := uint32(syscall.S_IFREG), uint32(0o644)
	if info.Type == ufs.Dir {
		kind, usual = syscall.S_IFDIR, 0o755
	}
	old = cmp.Or(old, &manifest.Line{})
	was := old.Attr()
	if why == Rewritten || info.Type == ufs.Dir { // whose entries may have changed since
		was.MTime = nil
	}
	all := was.Then(c)
	l := manifest.NewLine(lineKey(info), cmp.Or(old.Kind(), kind), string(old.Link), all)
	l.Tag, l.Origin = info.Tag, old.Origin
	if cmp.Or(l.UID, l.GID) == nil && *cmp.Or(l.Mode, &usual) == usual && l.MTime == nil && l.Link == "" && l.ACL+l.DefaultACL == "" && len(l.Xattrs) == 0 {
		l.Type = ""
	}
	return l
}

// KeepPrivate comes before an object is stored that gets the attributes c. If these are private, its name is so at once.
func (n *Namespace) KeepPrivate(ctx context.Context, at Place, c attr.Change) error {
	l := n.walkOf(at.Mount)
	if !ufs.IndexesAttr(at.Mount.URI, at.Mount.Options) || !attr.IsPrivate(c.Mode) {
		return nil
	}
	if err := l.loadOwn(ctx, at.Path); err != nil {
		return err
	}
	if old := l.x.Get(at.Path); old != nil && (old.Link != "" || attr.IsPrivate(old.Mode)) {
		return nil
	}
	return n.enter(ctx, at.Mount, l.x, amend(nil, &ufs.Info{Path: at.Path, Type: ufs.File}, attr.Change{Mode: c.Mode, UID: c.UID, GID: c.GID}, Created))
}

// KeepLines enters the lines of a copy job.
func (n *Namespace) KeepLines(ctx context.Context, m fsm.Mount, lines []*manifest.Line) error {
	l, changed := n.walkOf(m), make([]string, len(lines))
	for i, line := range lines {
		changed[i] = strings.TrimSuffix(string(line.Path), "/")
	}
	if err := l.loadOwn(ctx, changed[0]); err != nil {
		return err
	}
	others := n.alsoShowing(m, changed)
	defer n.linesChanged(m, changed)
	l.x.news.CompareAndSwap(0, 1) // the job's copy of the mount does not tell that it has an index
	if err := n.enter(ctx, m, l.x, lines...); err != nil || len(others) == 0 {
		return err
	}
	err := l.x.Save(ctx)
	for _, x := range others { // which may remember that there is no index
		x.searched.Purge()
		x.seen.Store(nil)
	}
	if attrindex.IsLasting(err) { // the log warns of it
		return nil
	}
	return err
}

// alsoShowing returns the indexes of the other mounts that have some of the paths of m.
func (n *Namespace) alsoShowing(m fsm.Mount, paths []string) (all []*mountIndex) {
	bucket, prefix := ufskind.Split(m.URI)
	for _, other := range n.state().Mounts {
		there, root := ufskind.Split(other.URI)
		overlaps := func(p string) bool {
			p = path.Join("/", prefix, p)
			return nspath.Within(p, path.Join("/", root)) || nspath.Within(path.Join("/", root), p)
		}
		if x := n.possibleIndex(other); x != nil && other.ID != m.ID && there == bucket && slices.ContainsFunc(paths, overlaps) {
			all = append(all, x)
		}
	}
	return all
}

// Moved has the line of a name follow a rename or a removal. shown is what the name was shown as if it had a line, and
// to is the zero value after a removal.
func (n *Namespace) Moved(ctx context.Context, from Place, shown, to ufs.Info) error {
	x := n.indexOf(from.Mount)
	if x == nil || to.Type != 0 && to.Path == from.Path {
		return nil
	}
	key := from.Path
	if shown.Version() == ufs.DirVersion {
		key += "/"
	}
	lines := removals(x, key)
	switch old := x.Get(key); {
	case to.Type == 0:
	case old != nil && shown.Attr != nil:
		l := manifest.NewLine(to.Key(), old.Kind(), string(old.Link), old.Attr())
		if l.Tag, l.Origin, l.Copied = to.Tag, old.Origin, old.Copied; old.Link == "" && old.Tag != shown.Tag {
			l.MTime = nil
		}
		lines = append(lines, l)
	default:
		lines = append(lines, removals(x, to.Key())...)
	}
	if len(lines) == 0 {
		return nil
	}
	return n.enter(ctx, from.Mount, x, lines...)
}

// Removed takes their lines from files that were removed.
func (n *Namespace) Removed(ctx context.Context, m fsm.Mount, paths ...string) error {
	if x := n.indexOf(m); x != nil {
		if lines := removals(x, paths...); len(lines) > 0 {
			return n.enter(ctx, m, x, lines...)
		}
	}
	return nil
}

func removals(x *mountIndex, keys ...string) (lines []*manifest.Line) {
	for _, key := range keys {
		if x.Get(key) != nil {
			lines = append(lines, &manifest.Line{Path: fsm.Path(key)})
		}
	}
	return lines
}
