package native

import (
	"context"
	"strings"
	"syscall"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Overlay shows the trees of write-back to the namespace.
type Overlay struct{ *Service }

// Find implements namespace.Overlay.
func (o Overlay) Find(m fsm.Mount, p string) (namespace.Held, error) {
	return o.findFor(access.Read, m, p)
}

func (s *Service) findFor(l access.Level, m fsm.Mount, p string) (h namespace.Held, _ error) {
	err := s.Store.Trees(func(t *tree.Tx) error {
		if h = find(t, l, m.ID, p); h.Info.Type != ufs.Dir && (h.Pending || h.New) {
			return s.Uploader.CheckCompared(t, m)
		}
		return nil
	})
	return h, err
}

func find(t *tree.Tx, l access.Level, volume uint64, p string) namespace.Held {
	h, n, dir, hidden := trace(t, l, volume, p)
	if h.Now = t.Counter(); !dir.Exists() { // the tree was removed a moment ago
		return h
	}
	if n.IsDir() {
		dir, h.Nearest = n, h.Path
	}
	if n.IsDir() || !n.Exists() { // nobody asks this of a file
		h.Own, h.HasKeys = dir.GetOwn(), t.HasKeys(volume, ufs.Join(h.Nearest, ""))
		h.New = h.Own && len(t.Key(volume, h.Nearest+"/").GetTag()) == 0
	}
	k := t.Key(volume, tree.KeyName(h.Path, n))
	describeKey(t, &h, k, n)
	h.Pending = h.Pending || hidden || !n.Exists() && t.Key(volume, h.Path+"/").IsPending()
	return h
}

// trace follows a path as far as the tree has it, to n or else to dir. hidden says that the tree
// rules out anything there.
func trace(t *tree.Tx, l access.Level, volume uint64, p string) (h namespace.Held, n, dir tree.Inode, hidden bool) {
	root := t.At(volume, "")
	h.Path, n, dir = p, root, root
	for rest, followed := p, 0; rest != "" && dir.Exists(); {
		name, more, _ := strings.Cut(rest, "/")
		at := ufs.Join(h.Nearest, name)
		n, rest = t.Lookup(dir.ID, name), more
		to, inside := namespace.LinkTarget(at, string(n.GetTarget()))
		switch {
		case rest == "":
		case n.IsDir():
			dir, h.Nearest = n, at
		case !n.Exists():
			return h, n, dir, t.Key(volume, at+"/").IsPending()
		case n.Type() != syscall.S_IFLNK || !inside || followed == tree.MaxFollowed || !tree.Follows(t.Grants, n.Trust(), l, volume, at, to):
			return h, tree.Inode{}, dir, true
		default:
			rest, followed = ufs.Join(to, rest), followed+1
			h.Path, h.Nearest, dir = rest, "", root
		}
	}
	return h, n, dir, false
}

func describeKey(t *tree.Tx, h *namespace.Held, k *tree.Key, n tree.Inode) {
	h.Key, h.Version, h.Settled, h.Watched = k.Name, k.Version(), k.GetSettled(), len(k.GetUnanswered()) > 0
	h.Pending, h.Evicted = k.IsPending() || n.IsDir() && t.HasPendingBelow(k), k.GetEvicted()
	if n.Exists() {
		h.Info = infoOf(n, h.Path)
	}
}

// Keys implements namespace.Overlay.
func (o Overlay) Keys(m fsm.Mount, dir string, opts ufs.ListOptions, after string) (page []namespace.Held, _ error) {
	prefix, from := ufs.Join(dir, opts.Prefix), ""
	if rest, within := strings.CutPrefix(after, ufs.Join(dir, "")); within && after != "" {
		from = after + "\x00"
		if first, _, below := strings.Cut(rest, "/"); below && !opts.Recursive && after == opts.After {
			from = ufs.Join(dir, first+"/") // the list may start within it
		}
	} else if after > prefix {
		return nil, nil
	}
	err := o.Store.Trees(func(t *tree.Tx) error {
		if err := o.Uploader.CheckCompared(t, m); err != nil {
			return err
		}
		page, from = keysFrom(t, m.ID, dir, opts, max(from, prefix), nil)
		for from != "" {
			page, from = keysFrom(t, m.ID, dir, opts, from, page)
		}
		return nil
	})
	return page, err
}

// keysFrom adds to a page. Without Recursive it stops at the first key below a directory, and returns
// where to go on behind that; else "".
func keysFrom(t *tree.Tx, volume uint64, dir string, opts ufs.ListOptions, from string, page []namespace.Held) (_ []namespace.Held, next string) {
	base, prefix := ufs.Join(dir, ""), ufs.Join(dir, opts.Prefix)
	parent := t.At(volume, dir)
	for k := range t.Keys(volume, "", from) {
		if !strings.HasPrefix(k.Name, prefix) || len(page) == pageSize {
			break
		}
		name, below, _ := strings.Cut(k.Name[len(base):], "/")
		n := tree.Inode{}
		switch {
		case name == "" || !opts.Recursive && below == "" && !opts.Has(dir, k.Name):
			continue
		case below != "" && !opts.Recursive:
			return page, base + name + "0" // the byte after the slash
		case below != "":
			n = t.InodeOf(k)
		case parent.Exists():
			if n = t.Lookup(parent.ID, name); n.IsDir() != k.IsDir() {
				n = tree.Inode{}
			}
		}
		h := namespace.Held{Path: k.Path(), Empty: n.IsDir() && !t.HasChildren(n)}
		describeKey(t, &h, k, n)
		page = append(page, h)
	}
	return page, ""
}

// Check implements namespace.Overlay.
func (o Overlay) Check(ctx context.Context, m fsm.Mount, key string) error {
	return errs.Wrap(o.Uploader.Check(ctx, m, key), "check", absolute(m, key))
}

// Suspect implements namespace.Overlay.
func (o Overlay) Suspect(m fsm.Mount, key string) { o.Uploader.Suspect(m, key) }
