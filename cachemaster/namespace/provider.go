package namespace

import (
	"cmp"
	"context"
	"errors"
	"iter"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
	"millrace/ufs"
)

// provider answers for the names of one kind of mount. Namespace resolves a path through the
// mount table, asks the mount's provider, and merges nested mounts into the answer. So a provider
// sees one mount at a time. index is the applied index at the start of the call. The provider of
// changes is in package edit.
type provider interface {
	// stat describes a path, from a cache unless fresh is set. That the path is missing or cannot
	// be described is part of the answer; an error says that there is no answer.
	stat(ctx context.Context, index uint64, at Place, fresh bool) (statAnswer, error)
	// current describes a path that is about to be changed, never from a cache.
	current(ctx context.Context, index uint64, at Place) (ufs.Info, error)
	// list streams a directory, or with Recursive the files below it.
	list(ctx context.Context, index uint64, at Place, q listQuery) iter.Seq2[File, error]
}

// listQuery is what a provider is to list.
type listQuery struct {
	opts ufs.ListOptions // without LeftOut
	// nested are the mount points below a recursive list. Nothing at or below them is reported
	// as left out, and they make a missing directory an empty one.
	nested []string
	// leftOut is as in Namespace.Files.
	leftOut  func(ufs.LeftOut)
	dirLinks bool // see Part
}

// ufsProvider answers from an under-store, through the metadata cache.
type ufsProvider struct{ n *Namespace }

func (u ufsProvider) stat(ctx context.Context, index uint64, at Place, fresh bool) (statAnswer, error) {
	n, m, rel := u.n, at.Mount, at.Path
	answer, ok := statAnswer{}, false
	if !fresh && m.Freshness != fsm.FreshAlways {
		answer, ok = n.known(m, rel)
	}
	if ok {
		n.hits.Add(1)
	} else {
		n.misses.Add(1)
		var err error
		if answer, err = n.ask(ctx, index, m, rel, fresh); err != nil {
			return answer, err
		}
	}
	if (answer.err == nil || errors.Is(answer.err, errs.NotFound)) && !unlisted(rel) {
		n.use(m, rel, answer, 1)
	}
	return answer, nil
}

// use enters that a client is given an answer, so that its directory or its key range is renewed.
// price is what it would have cost to ask the under-store, in lookups.
func (n *Namespace) use(m fsm.Mount, rel string, answer statAnswer, price int) {
	first := answer.ofPart && n.cache.keepGiven(versionOf(m), rel)
	renewed, _ := splitPath(rel)
	expires := answer.expires
	if answer.err != nil { // which ends after missing_ttl, and the rest about the directory after the ttl
		expires = expires.Add(max(ttlOf(m)-n.cfg.MissingTTL.Std(), 0))
	} else if !answer.ofListing {
		renewed = cmp.Or(n.areas.served(m, rel, first, price, n.now(), n.Lifetime(m)), renewed)
	}
	n.renewals.used(m, renewed, expires)
}

func (u ufsProvider) current(ctx context.Context, index uint64, at Place) (ufs.Info, error) {
	if err := u.n.stores.ready(ctx, at.Mount); err != nil {
		return ufs.Info{}, &UFSError{Err: err}
	}
	ctx, cancel := context.WithTimeout(ctx, u.n.cfg.UFSTimeout.Std())
	defer cancel()
	answer := u.n.lookup(ctx, index, at.Mount, at.Path)
	if answer.err != nil {
		return ufs.Info{}, errs.Wrap(&UFSError{Err: answer.err}, "stat", Absolute(string(at.Mount.Path), at.Path))
	}
	return answer.info, nil
}

func (u ufsProvider) list(ctx context.Context, index uint64, at Place, q listQuery) iter.Seq2[File, error] {
	switch {
	case q.opts.Recursive:
		return u.listTree(ctx, index, at, q)
	case q.opts.Ordered:
		return func(yield func(File, error) bool) {
			l := orderedList{n: u.n, ctx: ctx, index: index, mount: at.Mount, dir: at.Path, opts: q.opts, leftOut: q.leftOut, yield: yield}
			l.run()
		}
	default:
		return u.n.listUFS(ctx, index, at.Mount, at.Path, q.leftOut)
	}
}

// listTree streams the files below a directory from the under-store, and caches what it sees.
func (u ufsProvider) listTree(ctx context.Context, index uint64, at Place, q listQuery) iter.Seq2[File, error] {
	n, m := u.n, at.Mount
	return func(yield func(File, error) bool) {
		store, release, err := n.stores.Use(ctx, m)
		if err != nil {
			yield(File{}, err)
			return
		}
		defer release()
		began, whole := n.now(), q.opts.After == "" && q.opts.Prefix == ""
		kept := n.newGatherer(index, m, at.Path)
		defer kept.end()
		kept.seesAll(whole)
		expires, _ := n.freshness(m)
		valid := n.valid(expires)
		for info, err := range n.entries(ctx, store, m, at.Path, q.opts, q.nested, kept.watch(q.leftOut)) {
			if len(q.nested) > 0 && (errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir)) {
				break
			}
			if err != nil {
				yield(File{}, err)
				return
			}
			kept.add(info)
			if !yield(File{Path: Absolute(string(m.Path), info.Path), Mount: m, Info: info, Valid: valid}, nil) {
				return
			}
		}
		kept.finish()
		if whole {
			n.omissions.passed(m, at.Path, true, began)
		}
	}
}
