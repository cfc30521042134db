package namespace

import (
	"context"
	"iter"
	"strings"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/attrindex"
	"millrace/cachemaster/internal/manifest"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/nspath"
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
}

func (l *linkWalk) stat(ctx context.Context, p string) (statAnswer, error) {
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
	if line == nil {
		return err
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
	if a.Link == "" {
		return nil
	}
	info.Size, a.Trust = 0, line.IndexTrust()
	return l.follow(ctx, info.Path, info)
}

// IndexLine returns what the attribute index has for an object as its store describes it; nil if nothing.
func (n *Namespace) IndexLine(ctx context.Context, m fsm.Mount, info *ufs.Info) (line *manifest.Line, err error) {
	if x := n.indexOf(m); x != nil {
		l := &linkWalk{n: n, x: x, index: n.state().Index, mount: m}
		if err = n.refreshIndex(ctx, l.index, m, x, false); err == nil {
			line, err = l.lineOf(ctx, info)
		}
	}
	return line, err
}

// lineOf returns nil if the index has none for this version.
func (l *linkWalk) lineOf(ctx context.Context, info *ufs.Info) (*manifest.Line, error) {
	line := l.x.Get(info.Key())
	checked, empty := l.x.State()
	young := !empty && (line == nil || line.Tag != info.Tag) && info.Type == ufs.File && checked.Sub(info.MTime) < indexLag
	if young || checked.IsZero() {
		if err := l.n.refreshIndex(ctx, l.index, l.mount, l.x, young); err != nil {
			return nil, err
		} else if checked, _ = l.x.State(); checked.IsZero() && (l.mount.Indexed || l.mount.Options[ufs.OptionIndex] != "") {
			return nil, &UFSError{Err: errs.Errorf(errs.Unavailable, "the bucket's attribute index could not be read yet")}
		}
		line = l.x.Get(info.Key())
	}
	return l.matching(ctx, line, info)
}

// matching returns the line of a path if it holds for info. What has replaced a link may be another one, whose
// writer was lost before it saved the index.
func (l *linkWalk) matching(ctx context.Context, line *manifest.Line, info *ufs.Info) (_ *manifest.Line, err error) {
	if line != nil && line.Tag != info.Tag && line.Link != "" {
		if line, err = l.x.Import(ctx, *info); Passing(err) {
			return nil, &UFSError{Err: err}
		}
	}
	if line != nil && line.Tag != info.Tag {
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
		answer.info.Attr = link.Attr
		*link = answer.info
	} else if Passing(answer.err) {
		err = &UFSError{Err: answer.err}
	}
	return err
}

func (p indexedProvider) list(ctx context.Context, index uint64, at Place, q listQuery) iter.Seq2[File, error] {
	return func(yield func(File, error) bool) {
		l := &linkWalk{indexedProvider: p, index: index, mount: at.Mount}
		dir, err := l.resolve(ctx, at.Path)
		if err != nil {
			yield(File{}, err)
			return
		}
		if rest, within := strings.CutPrefix(q.opts.After, dirKey(at.Path)); within && q.opts.After != "" {
			q.opts.After = dirKey(dir) + rest
		}
		for f, err := range p.below.list(ctx, index, Place{at.Mount, dir}, q) {
			shown := true
			if err == nil {
				shown, err = l.describeListed(ctx, &f, q.opts.Recursive)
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

// describeListed shows a link to a directory as an empty file, which keeps its place in the order, and not
// at all in a recursive list.
func (l *linkWalk) describeListed(ctx context.Context, f *File, recursive bool) (shown bool, _ error) {
	p, _ := nspath.Rel(f.Path, string(l.mount.Path))
	if p == attrindex.Name {
		return false, nil
	}
	listed := f.Info
	l.followed = 0
	if err := l.describe(ctx, p, &f.Info); err != nil || f.Info.Type == listed.Type {
		return true, err
	}
	listed.Attr, listed.Size = f.Info.Attr, 0
	f.Info = listed
	return !recursive, nil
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
	x := n.indexOf(at.Mount)
	if x == nil {
		return false
	}
	checked, _ := x.State()
	return checked.IsZero() || n.refreshIndex(ctx, n.state().Index, at.Mount, x, false) != nil || x.Get(at.Path) != nil || x.Get(at.Path+"/") != nil
}
