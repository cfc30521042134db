package native

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/edit"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/ufs"
)

// What clients ask of the rig's leader. Paths have no slash in front.

func named(p string) *api.TreeName { return &api.TreeName{Path: []byte("/" + p)} }

// change is a call of a mount. It returns the inode that it was about.
func (r *rig) change(change proto.Message) (inode uint64, _ error) {
	op := &api.TreeOp{Subscriber: r.subscriber}
	switch c := change.(type) {
	case *api.TreeMake:
		op.Change = &api.TreeOp_Make{Make: c}
	case *api.TreeLink:
		op.Change = &api.TreeOp_Link{Link: c}
	case *api.TreeUnlink:
		op.Change = &api.TreeOp_Unlink{Unlink: c}
	case *api.TreeRename:
		op.Change = &api.TreeOp_Rename{Rename: c}
	case *api.TreeSetAttr:
		op.Change = &api.TreeOp_SetAttr{SetAttr: c}
	}
	r.stamped(r.client, op)
	err := r.call(func(l *leader) error {
		reply, err := l.Change(l.ctx, op)
		inode = reply.GetEntry().GetAttr().GetInode().GetNumber()
		return err
	})
	return inode, err
}

// edit is a call by paths.
func (r *rig) edit(request edit.Request) error {
	request.ID = fmt.Sprint(r.stamped(0, &api.TreeOp{}).GetStamp().GetNumber())
	return r.call(func(l *leader) error {
		at, _ := l.Namespace.PlaceOf(request.Path)
		if at.Mount.Back == nil {
			return errs.Stale
		}
		_, err := l.Edit(l.ctx, at, request)
		return err
	})
}

// write commits to a path, or to the inode of the commit, and makes the copy-up that this may need.
// As a worker does, it commits again after one that has found its version gone.
func (r *rig) write(p string, commit *api.TreeCommit) (reply *api.TreeChangeReply, err error) {
	for tries := 0; tries == 0 || reply.GetCopyUp() != nil && (err == nil || errors.Is(err, errs.Stale) && tries < 3); tries++ {
		op := r.stamped(r.worker, &api.TreeOp{Change: &api.TreeOp_Commit{Commit: commit}})
		err = r.call(func(l *leader) (err error) {
			reply, err = l.Commit(l.ctx, &api.TreeCommitRequest{Op: op, Path: []byte("/" + p), Rights: wire.FromRights(caller().Rights), Subscriber: r.subscriber})
			if reply.GetCopyUp() != nil && err == nil {
				err = r.copyUp(l.ctx, l, reply.GetCopyUp())
			}
			return err
		})
	}
	return reply, err
}

// whole returns a commit that replaces all bytes of a file.
func (r *rig) whole(data string) *api.TreeCommit {
	return &api.TreeCommit{Cut: new(int64(0)), Size: int64(len(data)), Extents: r.extents(0, data)}
}

func (r *rig) stat(p string, fresh bool) (f namespace.File, _ error) {
	err := r.call(func(l *leader) (err error) {
		f, err = l.Namespace.Stat(l.ctx, "/"+p, fresh)
		return err
	})
	return f, err
}

// readFile returns the bytes of the version that a lookup has found.
func (r *rig) readFile(info *ufs.Info) (data string, _ error) {
	if !ufs.IsTreeTag(info.Tag) {
		return r.bytesOf(&api.ExtentsReply{Object: &api.StoredObject{Path: []byte(info.Path), Tag: []byte(info.Tag)}}, info.Size)
	}
	err := r.call(func(l *leader) error {
		at, err := l.Extents(l.ctx, &api.ExtentsRequest{
			Volume: volume, Path: []byte(info.Path), Tag: []byte(info.Tag), Size: info.Size, Length: info.Size,
			Signature: r.mount().Back.Sign(info.Path, info.Tag, info.Size),
		})
		if err == nil {
			data, err = r.bytesOf(at, info.Size)
		}
		return err
	})
	return data, err
}

func (r *rig) list(list func(*leader) iter.Seq2[namespace.File, error]) (files []namespace.File, _ error) {
	err := r.call(func(l *leader) error {
		files = nil
		for f, err := range list(l) {
			if err != nil {
				return err
			}
			files = append(files, f)
		}
		return nil
	})
	return files, err
}

// flushOnce makes one call of a flush.
func (r *rig) flushOnce(p string, mark uint64) (reply *api.FlushReply) {
	must.OK(r.t, r.call(func(l *leader) (err error) {
		reply, err = l.Flush(l.ctx, &api.FlushRequest{Path: []byte("/" + p), Mark: mark})
		return err
	}))
	return reply
}

// flush goes on with a flush until it is done, and returns what has failed. mark is 0 for a new one.
func (r *rig) flush(p string, mark uint64) []*api.PendingKey {
	for began := time.Now(); time.Since(began) < 30*time.Minute; {
		reply := r.flushOnce(p, mark)
		if mark = reply.GetMark(); reply.GetDone() {
			r.logf("flush of %q is done: %v", p, reply.GetFailed())
			return reply.GetFailed()
		}
	}
	r.t.Fatalf("the flush of %q does not end: %v", p, r.keys())
	return nil
}

// discard returns what was given up.
func (r *rig) discard(p string, all bool) (given []*api.PendingKey) {
	for range 100 {
		var reply *api.DiscardPendingReply
		must.OK(r.t, r.call(func(l *leader) (err error) {
			reply, err = l.DiscardPending(l.ctx, &api.DiscardPendingRequest{Path: []byte("/" + p), All: all})
			return err
		}))
		if given = append(given, reply.GetDiscarded()...); reply.GetDone() {
			return given
		}
	}
	r.t.Fatalf("the discard of %q does not end: %v", p, r.keys())
	return nil
}

// keys describes all records, for a test that fails.
func (r *rig) keys() (text string) {
	for _, k := range r.records() {
		text += fmt.Sprintf("\n%q: %v", k.Name, k.TreeKey)
	}
	return text
}

func (r *rig) records() (all []*tree.Key) {
	r.read(func(t *tree.Tx) { all = slices.Collect(t.Keys(volume, "", "")) })
	return all
}
