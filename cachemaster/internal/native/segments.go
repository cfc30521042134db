package native

import (
	"context"
	"crypto/hmac"
	"errors"
	"syscall"
	"time"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/ufs"
)

const (
	// maxExtents bounds those of one answer, and maxInline its inline bytes.
	maxExtents = 4096
	maxInline  = int(block.PageSize)
	// quietTime is for how long after its last change an edited file counts as changing.
	quietTime = 10 * time.Minute
)

// ChangeSegments implements api.SegmentServiceServer.
func (s *Server) ChangeSegments(ctx context.Context, r *api.ChangeSegmentsRequest) (_ *api.ChangeSegmentsReply, err error) {
	r.Op, err = ownPart(r.GetOp())
	change := r.GetOp().GetSegments()
	if err != nil || change == nil || change.GetAllocate() > tree.MaxAllocated {
		return nil, errs.Errorf(errs.Invalid, "it is no valid change of segments")
	}
	if change.GetAllocate() > 0 {
		if err := s.place(ctx, r); err != nil {
			return nil, err
		}
	}
	result, err := s.apply(ctx, fsm.Mount{ID: r.GetOp().GetVolume()}, r.GetOp())
	if err != nil || result.GetExpired() {
		return &api.ChangeSegmentsReply{Expired: result.GetExpired()}, err
	}
	reply := &api.ChangeSegmentsReply{}
	return reply, s.Store.Trees(func(t *tree.Tx) error {
		for id := result.GetId(); id < result.GetId()+uint64(change.GetAllocate()); id++ {
			if segment := t.Segment(id); segment.GetOpen() {
				reply.Allocated = append(reply.Allocated, s.Upkeep.Places(id, segment))
			}
		}
		return nil
	})
}

// place says where the segments of a request go. The trees refuse one without a session.
func (s *Server) place(ctx context.Context, r *api.ChangeSegmentsRequest) error {
	var primary string
	err := s.read(ctx, func(t *tree.Tx) error {
		if stamp := r.GetOp().GetStamp(); !t.Applied(stamp) { // else the worker must learn what it holds
			primary = t.Session(stamp.GetSession()).GetWorker()
		}
		_, err := s.mount(r.GetOp().GetVolume())
		return err
	})
	if err != nil || primary == "" {
		return err
	}
	return s.Upkeep.Place(primary, r)
}

// Commit implements api.SegmentServiceServer.
func (s *Server) Commit(ctx context.Context, r *api.TreeCommitRequest) (*api.TreeChangeReply, error) {
	op, err := ownPart(r.GetOp())
	if err != nil || op.GetCommit() == nil {
		return nil, errs.Errorf(errs.Invalid, "it is no commit")
	}
	c, commit := &check{rights: wire.ToRights(r.GetRights())}, op.GetCommit()
	ctx = modes.Resume(ctx, r.GetRights().GetAccount())
	byName, degraded := commit.GetInode() == 0, false
	err = s.prepare(ctx, func(t *tree.Tx) (err error) {
		degraded = s.isDegraded(t, op)
		if c.mount, err = s.writableMount(op.GetVolume()); err != nil || byName || commit.GetCopyUp() {
			return err
		}
		c.t, c.paths = t, nil
		return c.inode(commit.GetInode())
	})
	switch {
	case err != nil, commit.GetCopyUp():
	case degraded:
		return &api.TreeChangeReply{Degraded: true}, s.Raft.Confirm(ctx)
	case c.mount.Back != nil:
		return s.commitOver(ctx, r, op, c)
	case byName:
		c.paths = []string{string(r.GetPath())}
		err = s.address(ctx, c.mount, c.paths[0], commit)
	}
	if err != nil {
		return nil, err
	}
	return s.commitChecked(ctx, op, c, byName)
}

// commitChecked applies a commit to a native file, or a copy-up in any tree.
func (s *Server) commitChecked(ctx context.Context, op *api.TreeOp, c *check, byName bool) (*api.TreeChangeReply, error) {
	result, err := s.apply(ctx, c.mount, op)
	switch {
	case len(result.GetRewrite()) > 0:
		return &api.TreeChangeReply{Rewrite: result.GetRewrite()}, nil
	case err != nil || op.GetCommit().GetCopyUp():
		return &api.TreeChangeReply{Expired: result.GetExpired()}, err
	case result.GetNeedsCopyUp():
		return s.askForCopyUp(c.mount, result)
	}
	if s.announce(c.mount, inodeOf(result), c.paths...); !byName || result.GetExpired() {
		return s.changeReply(ctx, op, c, result)
	}
	s.Stored(c.paths[0])
	below, _ := nspath.Rel(c.paths[0], string(c.mount.Path))
	e, err := s.entry(ctx, c.mount, inodeOf(result), below, true)
	return &api.TreeChangeReply{Entry: e}, err
}

// askForCopyUp answers a commit that keeps bytes which are in an object alone.
func (s *Service) askForCopyUp(m fsm.Mount, result *api.TreeResult) (*api.TreeChangeReply, error) {
	reply := &api.TreeChangeReply{CopyUp: &api.CopyUp{Inode: result.GetId()}}
	return reply, s.Store.Trees(func(t *tree.Tx) error {
		reply.CopyUp.Version = versionOf(t, m, inodeOf(result))
		return nil
	})
}

// address says in a commit which file a path stands for, and makes the directories above it. The
// worker has authorized the path.
func (s *Server) address(ctx context.Context, m fsm.Mount, p string, commit *api.TreeCommit) error {
	below, _ := nspath.Rel(p, string(m.Path))
	dirPath, name := ufs.Split(below)
	dir, err := s.makeDirs(ctx, m, dirPath, nil)
	if errors.Is(err, errs.Exists) {
		return errs.Errorf(errs.NotDir, "%s is not a directory", absolute(m, dirPath))
	} else if err != nil {
		return err
	}
	commit.At = &api.TreeName{Dir: dir.ID, Name: []byte(name)}
	return s.Store.Trees(func(t *tree.Tx) error {
		if t.Lookup(dir.ID, name).Type() != syscall.S_IFLNK {
			return nil
		}
		target, err := t.Walk(dir, name, true)
		commit.Inode = target.ID
		return errs.Wrap(err, "follow the symbolic link", p)
	})
}

// StatFile implements api.SegmentServiceServer.
func (s *Server) StatFile(ctx context.Context, r *api.StatFileRequest) (*api.TreeLookupReply, error) {
	var n tree.Inode
	var m fsm.Mount
	err := s.read(ctx, func(t *tree.Tx) (err error) {
		if m, err = s.mount(r.GetVolume()); err == nil {
			n, err = t.ResolveToRead(m.ID, string(r.GetPath()), true)
		}
		return err
	})
	if errors.Is(err, errs.NotDir) {
		return nil, errs.NotFound
	} else if err != nil {
		return nil, err
	}
	e, err := s.entry(ctx, m, n, string(r.GetPath()), false)
	return &api.TreeLookupReply{Entry: e}, err
}

// Extents implements api.SegmentServiceServer.
func (s *Server) Extents(ctx context.Context, r *api.ExtentsRequest) (*api.ExtentsReply, error) {
	wanted := block.Extent{Offset: r.GetOffset(), Length: r.GetLength()}
	if min(wanted.Offset, wanted.Length, r.GetSize()) < 0 || wanted.Offset > r.GetSize()-wanted.Length {
		return nil, errs.Errorf(errs.Invalid, "%v is not within the file", wanted)
	}
	reply := &api.ExtentsReply{End: wanted.End(), Places: make(map[uint64]*api.SegmentPlaces)}
	if r.GetDraft() != nil {
		return reply, s.read(ctx, func(t *tree.Tx) error { return s.addSaved(t, r, wanted, reply) })
	}
	var inode uint64
	err := s.read(ctx, func(t *tree.Tx) error {
		id, _ := tree.ParseTag(string(r.GetTag()))
		if id == 0 && r.GetSize() == 0 {
			return nil
		}
		content, err := t.Content(r.GetVolume(), string(r.GetTag()))
		if err != nil {
			return err
		}
		n := readInode(t, r, id, content)
		if err := s.checkReader(t, r, n); err != nil {
			return err
		}
		if inode = n.ID; r.GetWithHeaders() {
			reply.Headers, reply.MtimeNs = content.GetHeaders(), n.GetMtimeNs()
		}
		if reply.Object = content.GetOrigin(); reply.GetObject() != nil {
			return nil
		}
		if n.GetContent() == id {
			reply.Holes, reply.Since, reply.Changing = n.GetSize()-n.GetBytes(), n.GetSince(), s.isChanging(n)
		}
		return s.addPlaces(t, id, wanted, reply)
	})
	if err == nil && r.GetSize() > 0 {
		err = s.mayUse(modes.Resume(ctx, r.GetRights().GetAccount()), inode, access.MayRead)
	}
	return reply, err
}

// isChanging is ExtentsReply.changing.
func (s *Service) isChanging(n tree.Inode) bool {
	return (n.GetEdited() || n.GetUnclosed()) && s.Clock.Now().Sub(time.Unix(0, n.GetCtimeNs())).Abs() < quietTime
}

// readInode returns the file through which a content is read. That may be none: a content outlives
// its file, and a shared one has many.
func readInode(t *tree.Tx, r *api.ExtentsRequest, id uint64, content *api.TreeContent) tree.Inode {
	var n tree.Inode
	if r.GetInode() != 0 {
		n, _ = t.Inode(r.GetInode())
	} else if content.GetUsers() > 0 {
		n, _ = t.ResolveToRead(r.GetVolume(), string(r.GetPath()), true)
	}
	if n.GetContent() != id && n.GetFirstContent() != id {
		n, _ = t.Inode(content.GetInode())
	}
	return n
}

// checkReader refuses a version to a reader who has only guessed its tag.
func (s *Server) checkReader(t *tree.Tx, r *api.ExtentsRequest, n tree.Inode) error {
	m, err := s.mount(r.GetVolume())
	p, tag := string(r.GetPath()), string(r.GetTag())
	if err != nil || hmac.Equal(r.GetSignature(), m.Tree().Sign(p, tag, r.GetSize())) {
		return err
	}
	if r.GetRights() != nil && n.Exists() {
		if _, err := pathFor(t, m, n, wire.ToRights(r.GetRights()), access.Read); err == nil {
			return nil
		}
	}
	if now, _ := t.ResolveToRead(m.ID, p, true); now.Tag() != tag || now.GetSize() != r.GetSize() {
		return errs.Errorf(errs.Stale, "the file was changed or removed")
	}
	return nil
}

// addPlaces says where a range of a content is: in segments, or under write-back in an object.
func (s *Service) addPlaces(t *tree.Tx, content uint64, wanted block.Extent, reply *api.ExtentsReply) error {
	switch k, released := t.ObjectOf(content); {
	case !released:
		s.addExtents(t, content, wanted, reply)
	case k == nil:
		return errs.Errorf(errs.Stale, "the object that had the file's bytes was replaced or removed")
	default:
		reply.Object, reply.Rewriting = k.Object(), k.GetAttempt() != 0 || len(k.GetUnanswered()) > 0
	}
	return nil
}

func (s *Service) addExtents(t *tree.Tx, content uint64, wanted block.Extent, reply *api.ExtentsReply) {
	if wanted.IsEmpty() {
		return
	}
	var inline int
	for span := range t.Spans(content, wanted) {
		if len(reply.GetExtents()) == maxExtents || inline >= maxInline {
			reply.End = span.Offset
			return
		}
		reply.Extents = append(reply.Extents, wire.FromSpan(span.Cut(wanted)))
		if reply.GetPlaces()[span.Segment] == nil {
			reply.Places[span.Segment] = s.Upkeep.Places(span.Segment, t.Segment(span.Segment))
			inline += len(reply.GetPlaces()[span.Segment].GetInline().GetData())
		}
	}
}
