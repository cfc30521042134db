package namespace

import (
	"context"
	"iter"
	"strings"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/ufs"
)

func (o overlayProvider) list(ctx context.Context, index uint64, at Place, q listQuery) iter.Seq2[File, error] {
	return func(yield func(File, error) bool) {
		h, err := o.findDir(ctx, index, at)
		if err != nil {
			if len(q.nested) == 0 {
				yield(File{}, err)
			}
			return
		}
		if rest, within := strings.CutPrefix(q.opts.After, dirKey(at.Path)); within && q.opts.After != "" {
			q.opts.After = dirKey(h.Path) + rest
		}
		var away bool
		if h.Path == at.Path && (!h.exists() || !h.HasKeys && !h.Pending) {
			o.listBelow(ctx, index, at.Mount, &h, q, &away)(yield)
			return
		}
		n := o.below.n
		expires, _ := n.freshness(at.Mount)
		q.opts.Ordered = !q.opts.Recursive
		l := &mergedList{
			o: o, ctx: ctx, index: index, mount: at.Mount, asked: at.Path, dir: h, opts: q.opts, yield: yield,
			valid: n.valid(expires), complete: n.complete(expires, n.absence(expires)), after: q.opts.After,
		}
		l.run(o.listBelow(ctx, index, at.Mount, &h, q, &l.away))
	}
}

// findDir is Overlay.Find for a directory that is to be listed, which a link may lead to.
func (o overlayProvider) findDir(ctx context.Context, index uint64, at Place) (Held, error) {
	overlay := o.below.n.overlay
	h, err := overlay.Find(at.Mount, at.Path)
	if err == nil && isTreeLink(&h.Info) {
		var target ufs.Info
		if target, err = o.follow(ctx, index, at.Mount, h.Info); err == nil {
			h, err = overlay.Find(at.Mount, target.Path)
		}
	}
	switch {
	case err != nil:
		return h, err
	case h.Info.Type == ufs.File:
		return h, errs.NotDir
	case !h.exists() && h.rules():
		return h, errs.NotFound
	}
	return h, nil
}

// mergedList joins the keys of a tree with a list of its under-store. Both are in the same order.
type mergedList struct {
	o     overlayProvider
	ctx   context.Context //nolint:containedctx // lives as long as the one call that it serves
	index uint64
	mount fsm.Mount
	asked string // the path of dir, maybe through links
	dir   Held
	opts  ufs.ListOptions
	yield func(File, error) bool

	valid, complete time.Duration
	away            bool // the under-store's list says nothing about what was uploaded

	keys  []Held // that are next
	after string // the last one that was read
	ended bool   // there are no more
}

func (l *mergedList) run(below iter.Seq2[File, error]) {
	for f, err := range below {
		switch {
		case err != nil:
			l.yield(File{}, err)
			return
		case f.Info.Marker && f.Info.Path == l.dir.Path:
			if !l.give(f.Info, f.Info.Path) {
				return
			}
			continue
		}
		if l.valid = min(l.valid, f.Valid); !l.upTo(f.Info.Key()) || !l.merge(&f.Info) {
			return
		}
	}
	l.upTo("")
}

// upTo gives the keys that come before one; all for "". It returns false if the list is over.
func (l *mergedList) upTo(key string) bool {
	for {
		if len(l.keys) == 0 && !l.ended {
			var err error
			if l.keys, err = l.o.below.n.overlay.Keys(l.mount, l.dir.Path, l.opts, l.after); err != nil {
				l.yield(File{}, err)
				return false
			}
			if l.ended = len(l.keys) == 0; !l.ended {
				l.after = l.keys[len(l.keys)-1].Key
			}
		}
		if l.ended || key != "" && l.keys[0].Key >= key {
			return true
		}
		if !l.decide(l.take(), &ufs.Info{}) {
			return false
		}
	}
}

func (l *mergedList) take() *Held {
	h := &l.keys[0]
	l.keys = l.keys[1:]
	return h
}

// merge gives an entry of the under-store, or what the tree has in its place.
func (l *mergedList) merge(info *ufs.Info) bool {
	if !l.ended && l.keys[0].Key == info.Key() {
		return l.decide(l.take(), info)
	}
	if info.Type == ufs.Dir && info.Version() != ufs.DirVersion { // a link, whose key in the tree has no slash
		if h, _ := l.o.below.n.overlay.Find(l.mount, info.Path); h.exists() || h.Pending {
			return true
		}
	}
	return l.give(*info, info.Path)
}

// decide gives what counts at a key, where the under-store lists info, which may be the zero value.
func (l *mergedList) decide(h *Held, info *ufs.Info) bool {
	listed, overtaken := info.Type != 0, l.away || h.Settled > l.dir.Now
	switch {
	case l.opts.Recursive && h.Info.Type == ufs.Dir:
		return l.giveMarker(h, listed, overtaken)
	case isTreeLink(&h.Info):
		return l.giveLink(h)
	case h.exists() && (h.Pending || overtaken || info.Version() == h.Version):
		return l.give(h.Info, h.Path)
	case h.Pending || !h.exists() && !listed:
		return true
	case l.away: // the last listing may have what was deleted since
		listed = h.Evicted
	case h.Watched || overtaken || h.Info.Type == ufs.Dir: // an upload below it may have overtaken the list
		return l.giveAnew(h, info.Marker)
	case h.exists():
		l.o.below.n.overlay.Suspect(l.mount, h.Key)
	}
	return !listed || l.give(*info, info.Path)
}

// giveMarker gives that of a directory which has one, or is empty and is going to get one.
func (l *mergedList) giveMarker(h *Held, listed, overtaken bool) bool {
	wanted := l.opts.Markers && !IsFileSystem(l.mount) && (listed || h.Empty && (h.Pending || overtaken))
	h.Info.Marker = true
	return !wanted || l.give(h.Info, h.Path)
}

// giveLink shows one that leads to a directory as an empty file, which keeps its place in the order.
func (l *mergedList) giveLink(h *Held) bool {
	target, err := l.o.follow(l.ctx, l.index, l.mount, h.Info)
	switch {
	case err != nil:
		l.yield(File{}, err)
		return false
	case target.Type != ufs.Dir:
		return l.give(target, h.Path)
	}
	return l.opts.Recursive || l.give(h.Info, h.Path)
}

// giveAnew looks up a name about which the list may be wrong.
func (l *mergedList) giveAnew(h *Held, isMarker bool) bool {
	answer, err := l.o.lstat(l.ctx, l.index, Place{l.mount, h.Path}, false)
	if err == nil && (errs.KindOf(answer.err) == errs.NotFound || answer.err == nil && answer.info.Key() != h.Key) {
		return true
	} else if err == nil && answer.err != nil {
		err = &UFSError{Err: answer.err}
	}
	if err != nil {
		l.yield(File{}, err)
		return false
	}
	answer.info.Marker = isMarker && answer.info.Type == ufs.Dir
	return l.opts.Recursive && answer.info.Type == ufs.Dir && !isMarker || l.give(answer.info, h.Path)
}

func (l *mergedList) give(info ufs.Info, p string) bool {
	if l.away && !l.dir.New {
		l.valid = min(l.valid, outageValid)
	}
	if p != l.dir.Path {
		p = ufs.Join(l.asked, relative(p, l.dir.Path))
	} else {
		p = l.asked
	}
	return l.yield(File{Path: Absolute(string(l.mount.Path), p), Mount: l.mount, Info: info, Valid: l.valid, Complete: min(l.complete, l.valid)}, nil)
}
