package namespace

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/manifest"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// indexedProvider adds what an attribute index knows to the answers of another provider, and follows the
// links of that index.
type indexedProvider struct {
	below provider
	n     *Namespace
	x     *mountIndex
}

func (p indexedProvider) current(ctx context.Context, index uint64, at Place) (ufs.Info, error) {
	if at.Mount.Back == nil { // changes that are written through apply to objects
		return p.below.current(ctx, index, at)
	}
	return currentByStat(ctx, p, index, at)
}

func (p indexedProvider) stat(ctx context.Context, index uint64, at Place, fresh bool) (statAnswer, error) {
	l := &linkWalk{indexedProvider: p, index: index, mount: at.Mount, fresh: fresh}
	return l.stat(ctx, at.Path)
}

// linkWalk is one lookup, with the links that it leads through.
type linkWalk struct {
	indexedProvider

	index    uint64
	mount    fsm.Mount
	fresh    bool
	followed int
	listed   bool // an object has been listed
}

// stat describes a path by all indexes above it. It searches for them while the under-store is asked.
func (l *linkWalk) stat(ctx context.Context, p string) (statAnswer, error) {
	dir, _ := ufs.Split(p)
	news := l.x.news.Load()
	if l.mount.Back == nil {
		l.beginSearch(ctx, dir)
	}
	answer, err := l.statKnown(ctx, p)
	if err != nil || !l.mayBeIndexed(dir, &answer) {
		return answer, err
	}
	if err := l.search(ctx, dir); err != nil {
		return answer, err
	}
	if answer.err != nil && dir != "" && l.x.Unread(dir) != nil { // the way may lead through a link that it has
		if _, err := l.stat(ctx, dir); err != nil {
			return answer, err
		}
		return l.statKnown(ctx, p)
	}
	if answer.err != nil && l.leadsThroughLink(ctx, dir) || l.x.news.Load() != news {
		return l.statKnown(ctx, p)
	}
	return answer, nil
}

// leadsThroughLink looks at the names on the way to dir, where those may be marked links that no listing has shown yet.
func (l *linkWalk) leadsThroughLink(ctx context.Context, dir string) bool {
	if dir == "" || !ufskind.Of(l.mount.URI).MarksLinks && l.x.Unread(dir) == nil {
		return false
	}
	before := l.followed
	answer, err := l.stat(ctx, dir)
	return err == nil && answer.info.Type == ufs.Dir && l.followed > before
}

// enterMarkedLink gives an object its line if another tool has marked it as a link. From then on the index is in use.
func (l *linkWalk) enterMarkedLink(info *ufs.Info) {
	if info.Link != "" {
		l.x.NoteLink(info)
		l.x.news.CompareAndSwap(0, 1)
	}
}

// mayBeIndexed reports whether an index that is not known yet could change the answer about a name in dir.
func (l *linkWalk) mayBeIndexed(dir string, answer *statAnswer) bool {
	if answer.err == nil {
		return !answer.info.Attr.IsKept()
	}
	return isMissing(answer.err) && l.mayBeLink(dir)
}

func isMissing(err error) bool { return errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir) }

// mayBeLink is false for the root, and for a directory of the tree.
func (l *linkWalk) mayBeLink(dir string) bool {
	if dir == "" || l.mount.Back == nil {
		return dir != ""
	}
	h, _ := l.n.overlay.Find(l.mount, dir)
	return h.Info.Type != ufs.Dir
}

// statKnown is stat by the indexes that are known.
func (l *linkWalk) statKnown(ctx context.Context, p string) (statAnswer, error) {
	if !l.x.isUsed(l.mount) {
		answer, err := l.below.stat(ctx, l.index, Place{l.mount, p}, l.fresh)
		l.enterMarkedLink(&answer.info) // after which stat asks again
		return answer, err
	}
	dir, name := ufs.Split(p)
	dir, err := l.resolve(ctx, dir)
	if p = ufs.Join(dir, name); err != nil {
		return statAnswer{}, err
	}
	answer, err := l.below.stat(ctx, l.index, Place{l.mount, p}, l.fresh)
	if err == nil && answer.err == nil {
		err = l.describe(ctx, p, &answer.info)
	}
	return answer, err
}

// resolve returns the path of a directory without the links of the index.
func (l *linkWalk) resolve(ctx context.Context, dir string) (resolved string, _ error) {
	if checked, _ := l.x.State(); checked.IsZero() && l.mount.Back != nil { // the tree answers while the bucket is unreachable
		if h, _ := l.n.overlay.Find(l.mount, dir); h.Info.Type == ufs.Dir {
			return dir, nil
		}
	}
	if err := l.n.refreshIndex(ctx, l.index, l.mount, l.x, false); err != nil || dir == "" {
		return dir, err
	} else if _, empty := l.x.State(); empty {
		return dir, nil
	}
	for name := range strings.SplitSeq(dir, "/") {
		resolved = ufs.Join(resolved, name)
		if line := l.x.Get(resolved); line == nil || line.Link == "" {
			continue
		}
		if answer, err := l.stat(ctx, resolved); err != nil {
			return "", err
		} else if answer.err == nil && answer.info.Type == ufs.Dir {
			resolved = answer.info.Path
		}
	}
	return resolved, nil
}

// describe adds its line to what is at p.
func (l *linkWalk) describe(ctx context.Context, p string, info *ufs.Info) error {
	if info.Attr != nil { // the tree has it, but its link may lead to one of the index
		if line := l.x.Get(info.Path); isTreeLink(info) && (info.Path == p || line != nil && line.Link != "") {
			return l.follow(ctx, p, info)
		}
		return nil
	}
	line, err := l.lineOf(ctx, info)
	if applyLine(info, line); line == nil || line.Link == "" {
		return err
	}
	return l.follow(ctx, info.Path, info)
}

// applyLine gives info what a line, which may be nil, says.
func applyLine(info *ufs.Info, line *manifest.Line) {
	if info.Attr = nil; line == nil {
		return
	}
	a := &attr.Attr{Mode: 0o644, Link: string(line.Link), Indexed: true, KeepsACLs: true}
	if info.Attr = a; info.Type == ufs.Dir {
		a.Mode = 0o755
	}
	a.SetKnown(line.Mode, line.UID, line.GID)
	if line.ACL != "" || line.DefaultACL != "" {
		a.Apply(line.Attr())
	}
	if line.MTime != nil {
		info.MTime = time.Unix(0, *line.MTime)
	}
	if line.MTime != nil && info.Type == ufs.Dir { // which holds until the directory is changed
		a.CTime = time.Unix(0, line.ChangedNs)
	}
	if a.Link != "" {
		info.Size, a.Trust = 0, line.IndexTrust()
	}
}

// IndexLine returns what the attribute indexes have for an object as its store describes it; nil if nothing.
func (n *Namespace) IndexLine(ctx context.Context, m fsm.Mount, info *ufs.Info) (*manifest.Line, error) {
	l := n.walkOf(m)
	if l.x == nil {
		return nil, nil //nolint:nilnil // it has none
	}
	if err := l.load(ctx, info.Path); err != nil {
		return nil, err
	}
	return l.lineOf(ctx, info)
}

func (n *Namespace) walkOf(m fsm.Mount) *linkWalk {
	return &linkWalk{n: n, x: n.possibleIndex(m), index: n.state().Index, mount: m}
}

// load reads the indexes that may have a line for a path, unless they are fresh.
func (l *linkWalk) load(ctx context.Context, p string) error {
	dir, _ := ufs.Split(p)
	if err := l.search(ctx, dir); err != nil {
		return err
	}
	return l.n.refreshIndex(ctx, l.index, l.mount, l.x, false)
}

// lineOf returns nil if the index has none for this version.
func (l *linkWalk) lineOf(ctx context.Context, info *ufs.Info) (*manifest.Line, error) {
	if l.enterMarkedLink(info); !l.x.isUsed(l.mount) {
		return nil, nil //nolint:nilnil // it has none
	}
	line := l.x.Get(lineKey(info))
	checked, empty := l.x.State()
	young := lacksLine(info, line) && (!empty && checked.Sub(info.MTime) < indexLag || isDamage(l.x.Unread(info.Path)))
	if young || checked.IsZero() {
		if err := l.n.refreshIndex(ctx, l.index, l.mount, l.x, young); err != nil {
			return nil, err
		} else if checked, _ = l.x.State(); checked.IsZero() && (l.mount.Indexed || l.mount.Options[ufs.OptionIndex] != "") {
			return nil, &UFSError{Err: errs.Errorf(errs.Unavailable, "the bucket's attribute index could not be read yet")}
		}
		if dir, _ := ufs.Split(info.Path); young {
			l.searchSoon(ctx, dir)
		}
	}
	if err := l.withoutIndex(ctx, info); err != nil {
		return nil, &UFSError{Err: err}
	}
	return l.matching(ctx, l.x.Get(lineKey(info)), info)
}

func lacksLine(info *ufs.Info, line *manifest.Line) bool {
	return info.Type == ufs.File && (line == nil || line.Tag != info.Tag && !line.Copied)
}

func isDamage(unread error) bool { return unread != nil && !errors.Is(unread, errs.Permission) }

// withoutIndex deals with a file whose line may be in an index that cannot be read. Credentials for a part of a bucket are
// no fault, so for them the object's own metadata tells whether it is a link.
func (l *linkWalk) withoutIndex(ctx context.Context, info *ufs.Info) error {
	unread := l.x.Unread(info.Path)
	if unread == nil || info.Attr != nil || !lacksLine(info, l.x.Get(info.Path)) {
		return nil
	} else if isDamage(unread) {
		return errs.Errorf(errs.Corrupt, "it may be a symbolic link: %s", unread.Error()).
			WithHint("the option index=off shows plain objects")
	}
	if tag, _ := l.x.plain.Get(info.Path); tag == info.Tag || info.Size == 0 || info.Size > attr.MaxLink {
		return nil
	}
	switch line, err := l.x.FromMetadata(ctx, *info); {
	case Passing(err):
		return err
	case err != nil:
		return nil //nolint:nilerr // a read of this version fails in the same way
	case line.Link == "":
		l.x.plain.Add(info.Path, info.Tag)
	default:
		l.x.NoteLink(&ufs.Info{Path: info.Path, Tag: info.Tag, Link: string(line.Link)})
	}
	return nil
}

// describedAhead has the requests of withoutIndex for a list run in parallel.
func (l *linkWalk) describedAhead(ctx context.Context, list iter.Seq2[File, error]) iter.Seq2[File, error] {
	return func(yield func(File, error) bool) {
		var held []File
		var requests sync.WaitGroup
		release := func() bool {
			requests.Wait()
			defer func() { held = held[:0] }()
			return !slices.ContainsFunc(held, func(f File) bool { return !yield(f, nil) })
		}
		for f, err := range list {
			if err != nil || !errors.Is(l.x.Unread(f.Info.Path), errs.Permission) {
				if !release() || !yield(f, err) {
					return
				}
				continue
			}
			info := f.Info
			requests.Go(func() { _ = l.withoutIndex(ctx, &info) }) // its turn tries again
			if held = append(held, f); len(held) == describeAhead && !release() {
				return
			}
		}
		release()
	}
}

// lineKey returns the path of the line of a file or directory.
func lineKey(info *ufs.Info) string { return strings.TrimPrefix(info.Key(), "/") }

// matching returns what holds for info of the line of its path: a private file stays so when it is written again.
// What has replaced a link may be another one, whose writer was lost before it saved the index.
func (l *linkWalk) matching(ctx context.Context, line *manifest.Line, info *ufs.Info) (_ *manifest.Line, err error) {
	if line != nil && line.Tag != info.Tag && line.Link != "" {
		if line, err = l.x.Import(ctx, *info); Passing(err) {
			return nil, &UFSError{Err: err}
		}
	}
	switch {
	case line == nil || line.Tag == info.Tag || line.Copied:
	case line.Link == "" && attr.IsPrivate(line.Mode):
		line = new(*line)
		line.MTime, line.Xattrs = nil, nil
	default:
		line = nil
	}
	return line, nil
}

// follow has the link at p describe what it leads to, as ufs.Info wants it.
func (l *linkWalk) follow(ctx context.Context, p string, link *ufs.Info) error {
	to, inside := LinkTarget(p, link.Attr.Link)
	if l.followed++; !inside || l.followed > tree.MaxFollowed || !l.n.Follows(link.Attr.Trust, access.Read, Place{l.mount, p}, to) {
		return nil
	}
	answer, err := l.stat(ctx, to)
	if err == nil && answer.err == nil {
		own := *link.Attr
		own.Followed = answer.info.Attr == nil || answer.info.Attr.Link == "" || answer.info.Attr.Followed
		answer.info.Attr = &own
		*link = answer.info
	} else if Passing(answer.err) {
		err = &UFSError{Err: answer.err}
	}
	return err
}

func (p indexedProvider) list(ctx context.Context, index uint64, at Place, q listQuery) iter.Seq2[File, error] {
	return func(yield func(File, error) bool) {
		l, begun := &linkWalk{indexedProvider: p, index: index, mount: at.Mount}, false
		for f, err := range l.list(ctx, at, q) {
			if isMissing(err) && !begun && l.leadsThroughLink(ctx, at.Path) {
				l.list(ctx, at, q)(yield)
				return
			}
			if begun = true; !yield(f, err) {
				return
			}
		}
	}
}

// list goes by the links that are known.
func (l *linkWalk) list(ctx context.Context, at Place, q listQuery) iter.Seq2[File, error] {
	return func(yield func(File, error) bool) {
		dir, err := l.resolveListed(ctx, at.Path, &q.opts)
		if err != nil {
			yield(File{}, err)
			return
		}
		for f, err := range l.describedAhead(ctx, l.below.list(ctx, l.index, Place{at.Mount, dir}, q)) {
			shown := true
			if err == nil {
				shown, err = l.describeListed(ctx, dir, &f, &q)
			}
			if err == nil && dir != at.Path {
				rest, _ := nspath.Rel(f.Path, Absolute(string(at.Mount.Path), dir))
				f.Path = Absolute(Absolute(string(at.Mount.Path), at.Path), rest)
			}
			if (shown || err != nil) && !yield(f, err) || err != nil {
				return
			}
		}
	}
}

// resolveListed is resolve for a directory that is listed with opts, whose After it moves along.
func (l *linkWalk) resolveListed(ctx context.Context, asked string, opts *ufs.ListOptions) (dir string, err error) {
	if l.mayBeLink(asked) {
		err = l.searchAbove(ctx, asked)
	}
	if err == nil {
		dir, err = l.resolve(ctx, asked)
	}
	if rest, within := strings.CutPrefix(opts.After, dirKey(asked)); within && opts.After != "" {
		opts.After = dirKey(dir) + rest
	}
	return dir, err
}

// describeListed shows a link to a directory as a link that is not followed, which keeps its place in the order. A
// recursive list leaves it out, unless it asks for it.
func (l *linkWalk) describeListed(ctx context.Context, dir string, f *File, q *listQuery) (shown bool, _ error) {
	p, _ := nspath.Rel(f.Path, string(l.mount.Path))
	if isIndex, err := l.searchListed(ctx, dir, p, &f.Info, &q.opts); isIndex || err != nil {
		return false, err
	}
	listed := f.Info
	l.followed = 0
	if err := l.describe(ctx, p, &f.Info); err != nil || f.Info.Type == listed.Type {
		return true, err
	}
	listed.Attr, listed.Size = new(*f.Info.Attr), 0
	listed.Attr.Followed = false
	f.Info, shown = listed, !q.opts.Recursive || q.dirLinks
	if !shown && q.leftOut != nil {
		q.leftOut(ufs.LeftOut{Path: f.Path, Err: errs.Errorf(errs.Unsupported, "it is a symbolic link to a directory")})
	}
	return shown, nil
}

// MayHaveAttr is false for a name of a bucket that neither a tree nor the attribute index knows. It
// does not look the name up in the bucket.
func (n *Namespace) MayHaveAttr(ctx context.Context, at Place) bool {
	if IsFileSystem(at.Mount) {
		return true
	}
	if at.Mount.Back != nil {
		if h, err := n.overlay.Find(at.Mount, at.Path); err != nil || h.Info.Type != 0 {
			return true
		}
	}
	return n.MayHaveLine(ctx, at)
}

// MayHaveLine is false for a name that no attribute index has.
func (n *Namespace) MayHaveLine(ctx context.Context, at Place) bool {
	l := n.walkOf(at.Mount)
	if l.x == nil {
		return false
	}
	if l.load(ctx, at.Path) != nil {
		return true
	}
	checked, _ := l.x.State()
	return l.x.isUsed(at.Mount) && (checked.IsZero() || l.x.Get(at.Path) != nil || l.x.Get(at.Path+"/") != nil)
}
