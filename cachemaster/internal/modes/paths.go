package modes

import (
	"context"
	"errors"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// maxDirs bounds Checker.dirs.
const maxDirs = 4096

// file is a path without symbolic links on its way, and what is there.
type file struct {
	path string
	attr *attr.Attr // nil unless it has a mode
}

// place is a name that the account can reach.
type place struct {
	file

	mount fsm.Mount
	// info is zero if nothing is there, and for an object in a directory without a mode.
	info ufs.Info
	// dir is the nearest directory above it, in its under-store, that has a mode.
	dir     file
	missing []string // the directories above it that are known not to exist, from the top
	removed bool     // it is an inode without a name
	absent  bool     // it is known not to exist
	public  bool     // everybody can reach it, and no link is on the way
	linked  bool     // a link is on the way
}

func (p *place) exists() bool { return p.info.Type != 0 }
func (p *place) isLink() bool { return p.info.Attr != nil && p.info.Attr.Link != "" }
func (p *place) isDir() bool  { return p.info.Type == ufs.Dir && !p.isLink() }

// walk is one resolution of a path.
type walk struct {
	*Checker

	followed int
}

// find returns the place of a path. With follow, a link at its end is followed too. After a refusal,
// the place is that of the directory which the account may not search.
func (c *Checker) find(ctx context.Context, p string, follow bool) (place, error) {
	if err := namespace.CheckPath(p); err != nil {
		return place{}, err
	}
	return (&walk{Checker: c}).to(ctx, p, follow)
}

// enter is find for a directory whose names are going to be looked up.
func (c *Checker) enter(ctx context.Context, dir string) (place, error) {
	return (&walk{Checker: c}).into(ctx, dir)
}

func (w *walk) to(ctx context.Context, p string, follow bool) (place, error) {
	if p == "/" {
		return w.step(ctx, place{public: true}, p)
	}
	at, err := w.into(ctx, path.Dir(p))
	if err == nil {
		at, err = w.step(ctx, at, path.Join(at.path, path.Base(p)))
	}
	if err == nil && follow && at.isLink() {
		return w.follow(ctx, at)
	}
	return at, err
}

func (w *walk) into(ctx context.Context, dir string) (at place, err error) {
	if len(w.dirs) >= maxDirs || time.Since(w.since) > access.Fresh {
		clear(w.dirs)
		w.since = time.Now()
	}
	at, known := w.dirs[dir]
	if !known {
		if at, err = w.to(ctx, dir, true); err != nil {
			return at, err
		}
		w.dirs[dir] = at
	}
	if at.isDir() {
		err = w.need(at.file, access.MaySearch, "enter")
	}
	return at, err
}

// below returns the place of a name in dir, without what is there.
func below(dir place, m fsm.Mount, p string) place {
	at := place{path: p, mount: m, linked: dir.linked, public: dir.public && access.PermitsAll(dir.attr, access.MaySearch)}
	if m.ID != dir.mount.ID {
		return at
	}
	if at.dir = dir.dir; dir.attr != nil && dir.isDir() {
		at.dir = dir.file
	}
	if dir.absent {
		at.absent, at.missing = true, append(slices.Clip(dir.missing), dir.path)
	}
	return at
}

// step looks up p, which is in dir.
func (w *walk) step(ctx context.Context, dir place, p string) (place, error) {
	ns := w.g.Namespace
	in, _ := ns.PlaceOf(p)
	at := below(dir, in.Mount, p)
	switch {
	case dir.linked && in.Mount.ID != dir.mount.ID: // the link leads to what this under-store hides
		return at, w.refuse(at.file, "follow a link to")
	case at.absent, !keepsModes(&in.Mount), at.dir.attr == nil && !ns.MayHaveAttr(ctx, in):
		return at, nil
	}
	f, err := ns.Stat(ctx, p, false)
	if at.absent = errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir); at.absent {
		return at, nil
	} else if err == nil && in.Path == "" && ufskind.Of(in.Mount.URI).FileSystem && in.Mount.Native == nil {
		f.Info.Attr, err = w.g.rootAttr(ctx, in.Mount, f.Info.Attr)
	}
	at.info, at.attr = f.Info, w.seen(in.Mount, f.Info.Attr)
	return at, err
}

// follow returns what a link leads to, or the link itself if that is nothing for the masters.
func (w *walk) follow(ctx context.Context, link place) (at place, err error) {
	root := string(link.mount.Path)
	from, target := targetOf(link)
	if w.followed++; w.followed > tree.MaxFollowed {
		return link, w.refuse(file{path: link.path}, "follow so many links, such as")
	} else if path.IsAbs(target) {
		return link, w.leadsOut(link)
	}
	at.path = from
	for name := range strings.SplitSeq(target, "/") {
		if name == ".." && at.path == root {
			return link, w.leadsOut(link)
		}
		if at, err = w.into(ctx, at.path); err == nil {
			at, err = w.to(ctx, path.Join(at.path, name), true)
		}
		if err != nil {
			return at, err
		} else if at.mount.ID != link.mount.ID {
			return link, w.refuse(at.file, "follow a link to")
		}
	}
	at.public, at.linked = false, true
	return at, nil
}

// targetOf returns that of a link as the namespace reads it, and the directory that it is relative to.
func targetOf(link place) (dir, target string) {
	a := link.info.Attr
	if a.Indexed || link.mount.Back != nil && a.Inode != nil {
		return path.Dir(link.path), path.Clean(a.Link)
	}
	if u, err := url.Parse(link.mount.URI); err == nil && ufskind.Of(link.mount.URI).Local && path.IsAbs(a.Link) {
		if rest, within := nspath.Rel(a.Link, path.Clean(u.Path)); within {
			return string(link.mount.Path), rest
		}
	}
	return path.Dir(link.path), a.Link
}

// leadsOut refuses a link that leaves a local directory. It may come back by a way that cannot be checked.
func (w *walk) leadsOut(link place) error {
	if !ufskind.Of(link.mount.URI).Local {
		return nil
	}
	return w.refuse(file{path: link.path}, "leave the under-store by the link")
}
