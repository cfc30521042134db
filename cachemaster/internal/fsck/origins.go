package fsck

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Origins are collected in batches, and looked up between two pages of the trees.
const (
	originBatch   = 1024
	originsAtOnce = 32
)

// lookup is that of the object that a file is read from.
type lookup struct {
	inode  uint64
	origin *api.StoredObject
	err    error
}

// checkOrigins names the files of snapshots and clones whose objects are gone.
func (r *run) checkOrigins(ctx context.Context, tops []uint64) error {
	if !r.pager.Tx().HasOrigins() {
		return r.pager.Pause()
	}
	var batch []*lookup
	var unreachable sync.Map // errors by mount ID: each further request would wait as long
	for id := range r.pager.Inodes(tops) {
		file, _ := r.pager.Tx().Inode(id)
		if origin := r.pager.Tx().Origin(file); origin != nil && file.GetLinks() > 0 {
			batch = append(batch, &lookup{inode: id, origin: origin})
		}
		if len(batch) == originBatch {
			if err := r.checkBatch(ctx, batch, &unreachable); err != nil {
				return err
			}
			batch = nil
		}
	}
	return r.checkBatch(ctx, batch, &unreachable)
}

func (r *run) checkBatch(ctx context.Context, batch []*lookup, unreachable *sync.Map) error {
	if err := r.pager.Pause(); err != nil {
		return err
	}
	var g errgroup.Group
	g.SetLimit(originsAtOnce)
	for _, l := range batch {
		g.Go(func() error {
			if earlier, ok := unreachable.Load(l.origin.GetMount()); ok {
				l.err, _ = earlier.(error)
			} else if l.err = r.lookUp(ctx, l.origin); namespace.Passing(l.err) {
				unreachable.Store(l.origin.GetMount(), l.err)
			}
			return ctx.Err()
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for _, l := range batch {
		if l.err != nil {
			r.reportOrigin(l)
		}
	}
	return r.pager.Pause()
}

// lookUp is errs.NotFound or errs.Stale if the under-store no longer has a version.
func (r *run) lookUp(ctx context.Context, origin *api.StoredObject) error {
	m, bound := r.raft.State().MountByID(origin.GetMount())
	if !bound {
		return errs.NotFound
	}
	store, release, err := r.stores.Use(ctx, m)
	if err != nil {
		return err
	}
	defer release()
	obj := ufs.Object{Path: string(origin.GetPath()), Tag: string(origin.GetTag()), Length: origin.GetSize(), VersionID: origin.GetVersionId()}
	if objects, ok := ufs.As[ufs.Describer](store); ok {
		_, err := objects.Describe(ctx, obj)
		return err
	}
	now, err := store.Stat(ctx, obj.Path)
	return cmp.Or(err, ufs.CheckVersion(now.Tag, obj.Tag))
}

func (r *run) reportOrigin(l *lookup) {
	file, _ := r.pager.Tx().Inode(l.inode)
	if file.GetLinks() == 0 || !proto.Equal(r.pager.Tx().Origin(file), l.origin) { // it was removed or written meanwhile
		return
	}
	m, _ := r.raft.State().MountByID(l.origin.GetMount())
	object := namespace.Absolute(string(m.Path), string(l.origin.GetPath()))
	kind, detail := damaged, "it is read from "+object+", which was replaced or deleted"
	if !errors.Is(l.err, errs.NotFound) && !errors.Is(l.err, errs.Stale) {
		kind, detail = unchecked, "it is read from "+object+", which could not be looked up: "+l.err.Error()
	} else if id := l.origin.GetVersionId(); id != "" {
		detail = "it is read from version " + id + " of " + object + ", which was deleted"
	}
	count := int64(1)
	for _, p := range r.paths(file, maxNames) {
		r.found(count, &api.FsckFinding{Kind: kind, Path: p, Detail: detail, Bytes: l.origin.GetSize()})
		count = 0
	}
}
