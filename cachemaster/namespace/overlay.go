package namespace

import (
	"context"
	"errors"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Overlay is the trees that lie over the under-stores with write-back.
type Overlay interface {
	// Find says what the tree knows of a path. It follows the links on the way there.
	Find(m fsm.Mount, path string) (Held, error)
	// Keys returns some keys in a directory, or with Recursive below it, that opts selects and that
	// follow the key after. They are in order, and none means that there are no more.
	Keys(m fsm.Mount, dir string, opts ufs.ListOptions, after string) ([]Held, error)
	// Check looks a key up in the under-store, and has the tree follow what somebody else did to it.
	Check(ctx context.Context, m fsm.Mount, key string) error
	// Suspect is Check in the background.
	Suspect(m fsm.Mount, key string)
}

// Held is what a tree knows of a name.
type Held struct {
	Path string   // through no link
	Key  string   // of its record, if it has one
	Info ufs.Info // the zero value if the tree has no inode there

	// Pending says that the under-store has no say: a change of the name waits for its upload, or
	// of a directory a change below it. Otherwise it should have Version, if there is an inode.
	Pending bool
	Version string
	// Watched says that an object there may come from a request that was given up.
	Watched bool
	// Evicted says that its inode has left the tree, and was not removed.
	Evicted bool
	// Settled is when the under-store took over from the tree, by the count that is at Now.
	Settled, Now uint64

	// Empty says that it is a directory with nothing of the tree in it. Only Keys sets it.
	Empty bool

	// These are of the name itself if it is a directory, else of the deepest one on the way that
	// the tree has. Only Find sets them.
	Own     bool // it has all that was made below it
	New     bool // and nothing of it was uploaded yet
	HasKeys bool // there are keys below it
	Nearest string
}

func (h *Held) exists() bool { return h.Info.Type != 0 }

// rules reports whether the under-store need not be asked.
func (h *Held) rules() bool { return h.Pending || !h.exists() && h.New }

// UseOverlay is called before the namespace is used for under-stores with write-back.
func (n *Namespace) UseOverlay(o Overlay) { n.overlay = o }

// overlayProvider answers from a tree, and for the names that it lacks from the under-store below it.
type overlayProvider struct{ below ufsProvider }

func (o overlayProvider) stat(ctx context.Context, index uint64, at Place, fresh bool) (statAnswer, error) {
	answer, err := o.lstat(ctx, index, at, fresh)
	if err != nil || answer.err != nil || !isTreeLink(&answer.info) {
		return answer, err
	}
	answer.info, err = o.follow(ctx, index, at.Mount, answer.info)
	return answer, err
}

func (o overlayProvider) current(ctx context.Context, index uint64, at Place) (ufs.Info, error) {
	return currentByStat(ctx, o, index, at)
}

func currentByStat(ctx context.Context, p provider, index uint64, at Place) (ufs.Info, error) {
	answer, err := p.stat(ctx, index, at, true)
	if err == nil && answer.err != nil {
		err = errs.Wrap(&UFSError{Err: answer.err}, "stat", Absolute(string(at.Mount.Path), at.Path))
	}
	return answer.info, err
}

// lstat is stat that leaves a link of the tree as it is.
func (o overlayProvider) lstat(ctx context.Context, index uint64, at Place, fresh bool) (statAnswer, error) {
	n, m := o.below.n, at.Mount
	for checked := false; ; checked = true {
		h, err := n.overlay.Find(m, at.Path)
		switch {
		case err != nil:
			return statAnswer{}, err
		case h.rules() || h.exists() && checked:
			return n.fromTree(m, &h), nil
		}
		cached := o.isCached(m, &h, fresh)
		answer, away, err := o.statBelow(ctx, index, m, &h, fresh && !checked)
		switch {
		case !h.exists() && (err != nil || answer.err != nil || !h.Watched || checked):
			return answer, err
		case h.exists() && (away || !lacksVersion(&answer, err, h.Version)):
			if cached {
				held := n.fromTree(m, &h)
				held.named = min(held.named, n.valid(answer.expires))
				return held, nil
			}
			continue // its inode may have left the tree while the under-store was asked
		}
		if err := n.overlay.Check(ctx, m, h.Key); err != nil {
			return statAnswer{}, err
		}
	}
}

// isCached reports whether a name of the tree is compared without a request to the under-store.
func (o overlayProvider) isCached(m fsm.Mount, h *Held, fresh bool) (cached bool) {
	if h.exists() && !fresh {
		_, cached = o.below.n.known(m, h.Path)
	}
	return cached
}

// lacksVersion reports whether the under-store has said that it lacks a version.
func lacksVersion(answer *statAnswer, err error, version string) bool {
	return err == nil && (answer.err == nil || errors.Is(answer.err, errs.NotFound)) && answer.info.Version() != version
}

// fromTree answers by what the tree holds. Commits change its files without waiting for anybody, so
// those are not to be cached.
func (n *Namespace) fromTree(m fsm.Mount, h *Held) statAnswer {
	switch expires, _ := n.freshness(m); h.Info.Type {
	case ufs.Dir:
		return statAnswer{info: h.Info, expires: expires}
	case ufs.File:
		return statAnswer{info: h.Info, expires: n.now(), named: n.valid(expires)}
	default:
		return statAnswer{err: notThere(h.Path), expires: n.absence(expires)}
	}
}

func isTreeLink(i *ufs.Info) bool { return i.Attr != nil && i.Attr.Inode != nil && i.Attr.Link != "" }

// follow describes a link of the tree as ufs.Info wants it. Path is that of its target.
func (o overlayProvider) follow(ctx context.Context, index uint64, m fsm.Mount, link ufs.Info) (ufs.Info, error) {
	at := link
	for range tree.MaxFollowed {
		to, inside := LinkTarget(at.Path, at.Attr.Link)
		if !inside || !o.below.n.Follows(at.Attr.Trust, access.Read, Place{m, at.Path}, to) {
			break
		}
		answer, err := o.lstat(ctx, index, Place{m, to}, false)
		if err != nil || answer.err != nil {
			return link, ctx.Err()
		}
		if at = answer.info; isTreeLink(&at) {
			continue
		}
		own, inode := *link.Attr, *link.Attr.Inode
		if own.Inode = &inode; at.Attr != nil && at.Attr.Inode != nil {
			inode.Content = at.Attr.Inode.Content // which readers hold
		}
		own.Followed, at.Attr = true, &own
		return at, nil
	}
	return link, nil
}

// Covers reports whether a tree, or a link of the attribute index, may have a say about a path.
func (n *Namespace) Covers(at Place) bool {
	if x := n.Index(at.Mount); x != nil {
		checked, _ := x.State()
		for p := at.Path; p != ""; p, _ = ufs.Split(p) {
			if l := x.Get(p); checked.IsZero() || l != nil && l.Link != "" {
				return true
			}
		}
	}
	if at.Mount.Back == nil {
		return false
	}
	h, err := n.overlay.Find(at.Mount, at.Path)
	return err != nil || h.exists() || h.Pending || h.Path != at.Path
}

// Below asks the under-store itself about a path of a mount with write-back. It returns the zero
// value if nothing is there.
func (n *Namespace) Below(ctx context.Context, at Place) (ufs.Info, error) {
	info, err := ufsProvider{n}.current(ctx, n.state().Index, at)
	if errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir) {
		return ufs.Info{}, nil
	}
	return info, err
}

// Uploaded is Wrote for what write-back has left at a path, which is nothing for an empty tag. It
// keeps that answer where the tag says all.
func (n *Namespace) Uploaded(at Place, tag string, size int64) {
	m := at.Mount
	n.Wrote([]string{Absolute(string(m.Path), at.Path)}, nil)
	expires, keep := n.freshness(m)
	switch from := n.origin(m, n.state().Index); {
	case !keep:
	case tag == ufs.Absent:
		n.cache.putStat(versionOf(m), from, at.Path, ufs.Info{}, false, n.absence(expires))
	case tag != ufs.DirVersion && ufs.SettledByTag(m.URI, tag):
		info := ufs.Info{Path: at.Path, Type: ufs.File, Size: size, Tag: tag, MTime: n.now().Truncate(time.Second)}
		n.cache.putStat(versionOf(m), from, at.Path, info, true, expires)
	}
}
