package native

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/ufs"
)

// smallDir is up to how many names a directory has whose names come with the answer that another one is missing.
const smallDir = 64

// found is an inode that a caller sees, with a path below its mount.
type found struct {
	tree.Inode

	mount fsm.Mount
	path  string
}

// find returns an inode that the caller may read, or a directory on the way to such.
func (s *Server) find(ctx context.Context, t *tree.Tx, id uint64) (f found, err error) {
	if f.Inode, err = t.Inode(id); err != nil {
		return f, err
	}
	if f.mount, err = s.mount(f.GetVolume()); err != nil {
		return f, err
	}
	rights := authz.CallerOf(ctx).Rights
	if f.path, err = pathFor(t, f.mount, f.Inode, rights, access.Read); err != nil && !rights.Sees(absolute(f.mount, f.path), f.IsDir()) {
		return f, hidden(rights, id)
	}
	return f, nil
}

// hidden refuses a call about an inode without telling its path.
func hidden(r access.Rights, inode uint64) error {
	return errs.Errorf(errs.Permission, "%s has no grant for the inode %d", r.Name, inode).WithHint("`millrace access ls` lists the grants")
}

// Lookup implements api.TreeServiceServer.
func (s *Server) Lookup(ctx context.Context, r *api.TreeLookupRequest) (*api.TreeLookupReply, error) {
	if ctx = byMount(ctx); len(r.GetName()) > 0 {
		if err := s.mayUse(ctx, r.GetInode(), access.MaySearch); err != nil {
			return nil, err
		}
	}
	var f found
	var lease uint64
	copying, err := s.beforeLookup(ctx, r)
	if err != nil {
		return nil, err
	}
	reply := &api.TreeLookupReply{Copying: copying}
	err = s.read(ctx, func(t *tree.Tx) (err error) {
		if f, err = s.find(ctx, t, r.GetInode()); err == nil && len(r.GetName()) > 0 {
			f, err = s.findIn(ctx, t, f, r, reply)
		}
		if err == nil {
			lease = s.grant(ctx, t, r.GetHolder(), f)
		}
		return err
	})
	if err == nil && f.Exists() {
		s.use.note(f.mount, f.Inode, s.Clock.Now())
		hidden := s.Modes.For(ctx).Hides(f.Inode)
		if hidden {
			f.path = strconv.FormatUint(f.ID, 10)
		}
		reply.Entry, err = s.entry(ctx, f.mount, f.Inode, f.path, !hidden)
		setLease(reply.GetEntry(), r.GetHolder(), lease)
	}
	if reply.GetLeased() && !s.mayList(ctx, r.GetInode()) {
		reply.Leased, reply.Complete, reply.Names = false, false, nil
	}
	return reply, err
}

// findIn returns what the caller sees at the name of a request, and tells the reply about the directory.
func (s *Server) findIn(ctx context.Context, t *tree.Tx, dir found, r *api.TreeLookupRequest, reply *api.TreeLookupReply) (found, error) {
	name, rights := string(r.GetName()), authz.CallerOf(ctx).Rights
	if strings.Contains(name, "/") {
		return found{}, errs.Errorf(errs.Invalid, "%.300q is no name of a file", name)
	}
	if dir.GetLinks() > 0 {
		reply.Dir = []byte(absolute(dir.mount, shortened(dir.mount, dir.Inode, dir.path)))
	}
	f := found{t.Lookup(dir.ID, name), dir.mount, ufs.Join(dir.path, name)}
	if !rights.Sees(absolute(f.mount, f.path), f.IsDir()) {
		f.Inode = tree.Inode{}
	}
	if reply.Leased = dir.IsDir() && s.grant(ctx, t, r.GetHolder(), dir) != 0; reply.GetLeased() && !f.Exists() {
		names := t.ChildNames(dir.ID, smallDir+1)
		if reply.Complete = len(names) <= smallDir && rights.May(access.Read, absolute(dir.mount, dir.path)); reply.GetComplete() {
			reply.Names = convert.Paths[[]byte](names)
		}
	}
	return f, nil
}

// ReadDir implements api.TreeServiceServer.
func (s *Server) ReadDir(ctx context.Context, r *api.TreeReadDirRequest) (*api.TreeReadDirReply, error) {
	ctx = byMount(ctx)
	if err := s.mayUse(ctx, r.GetInode(), access.MayRead|access.MaySearch); err != nil {
		return nil, err
	}
	var dir found
	var children []tree.Inode
	var keys []string
	leased := make(map[uint64]bool) // the files
	reply := &api.TreeReadDirReply{}
	err := s.read(ctx, func(t *tree.Tx) (err error) {
		if dir, err = s.find(ctx, t, r.GetInode()); err != nil {
			return err
		}
		if dir.IsDir() && s.grant(ctx, t, r.GetHolder(), dir) != 0 {
			reply.Leased = []byte(absolute(dir.mount, dir.path))
		}
		for key, n := range t.Children(dir.ID, string(r.GetAfter())+"\x00") {
			if len(keys) == pageSize {
				reply.Cursor = []byte(keys[pageSize-1])
				break
			}
			if n.Etag = ""; len(reply.GetLeased()) > 0 && !n.IsDir() {
				leased[n.ID] = s.grant(ctx, t, r.GetHolder(), found{n, dir.mount, ufs.Join(dir.path, key)}) != 0
			}
			keys, children = append(keys, key), append(children, n)
		}
		return nil
	})
	if len(reply.GetLeased()) > 0 && !s.mayList(ctx, dir.ID) {
		reply.Leased = nil
	}
	ctx = access.WithAccount(ctx, nil) // the entries have no tickets, and no ETags
	rights := authz.CallerOf(ctx).Rights
	for i := 0; i < len(keys) && err == nil; i++ {
		name := strings.TrimSuffix(keys[i], "/")
		if p := ufs.Join(dir.path, name); rights.Sees(absolute(dir.mount, p), children[i].IsDir()) {
			var e *api.Entry
			if e, err = s.entry(ctx, dir.mount, children[i], p, false); err == nil && leased[children[i].ID] {
				e.Lease = dir.ID
			}
			reply.Entries, reply.Names = append(reply.Entries, e), append(reply.Names, []byte(name))
		}
	}
	return reply, err
}

// InodeXattrs implements api.TreeServiceServer.
func (s *Server) InodeXattrs(ctx context.Context, r *api.TreeLookupRequest) (*api.TreeXattrsReply, error) {
	reply := &api.TreeXattrsReply{}
	if err := s.mayUse(byMount(ctx), r.GetInode(), access.MayRead); errors.Is(err, errs.Permission) {
		return reply, nil // ls asks about every file
	} else if err != nil {
		return nil, err
	}
	return reply, s.read(ctx, func(t *tree.Tx) error {
		f, err := s.find(ctx, t, r.GetInode())
		if err != nil || !authz.CallerOf(ctx).Rights.May(access.Read, absolute(f.mount, f.path)) {
			return err
		}
		for name, value := range t.Xattrs(f.ID) {
			reply.Xattrs = append(reply.Xattrs, &api.Xattr{Name: []byte(name), Value: value})
		}
		return nil
	})
}

// Change implements api.TreeServiceServer.
func (s *Server) Change(ctx context.Context, asked *api.TreeOp) (*api.TreeChangeReply, error) {
	op, err := ownPart(asked)
	if err != nil {
		return nil, err
	}
	ctx, caller := byMount(ctx), authz.CallerOf(ctx)
	c := &check{rights: caller.Rights}
	var expired bool
	err = s.prepare(ctx, func(t *tree.Tx) (err error) {
		if c.mount, err = s.writableMount(op.GetVolume()); err != nil {
			return err
		}
		if expired = isOthers(t, caller, op.GetStamp().GetSession()); expired {
			return nil
		}
		c.t, c.paths = t, nil
		return c.authorize(op)
	})
	if caller.Target = c.verb + " " + strings.Join(c.paths, " "); err != nil || expired {
		return &api.TreeChangeReply{Expired: expired}, err
	}
	if err := s.markLink(ctx, c.mount, c.paths[0], op.GetMake()); err != nil {
		return nil, err
	}
	var result *api.TreeResult
	if op.GetWriterStep() != nil { // it changes nothing that is cached or uploaded
		result, err = s.apply(ctx, c.mount, op)
	} else if c.mount.Back != nil {
		result, err = s.changeOver(ctx, over{mount: c.mount, op: op, subscriber: asked.GetSubscriber(), paths: c.paths})
	} else if result, err = s.apply(ctx, c.mount, op); err == nil {
		s.announce(c.mount, inodeOf(result), c.paths...)
	}
	if err != nil {
		return nil, err
	}
	reply, err := s.changeReply(ctx, op, c, result)
	if err == nil {
		reply.Copying, err = s.secure(ctx, c.mount, op, result)
	}
	return reply, err
}

func (s *Server) changeReply(ctx context.Context, op *api.TreeOp, c *check, result *api.TreeResult) (*api.TreeChangeReply, error) {
	if result.GetExpired() {
		return &api.TreeChangeReply{Expired: true, NeverMade: result.GetNeverMade()}, nil
	}
	var p string
	var lease uint64
	m := c.mount
	s.use.note(m, inodeOf(result), s.Clock.Now())
	err := s.Store.Trees(func(t *tree.Tx) error {
		var hidden error
		if p, hidden = pathFor(t, m, inodeOf(result), c.rights, access.Read); hidden != nil {
			p = "" // it was moved meanwhile, or only others see its remaining names
		} else if op.GetHolder() != 0 && isUnchanged(t, inodeOf(result)) {
			lease = s.grant(ctx, t, op.GetHolder(), found{inodeOf(result), m, p})
		}
		return nil
	})
	if err != nil || p == "" && inodeOf(result).GetParent() != 0 {
		return &api.TreeChangeReply{}, err
	}
	e, err := s.entry(ctx, m, inodeOf(result), p, true)
	if errors.Is(err, errs.Permission) {
		return &api.TreeChangeReply{}, nil
	} else if err == nil {
		e.Attr.Inode.Prior = result.GetPrior()
		setLease(e, op.GetHolder(), lease)
	}
	return &api.TreeChangeReply{Entry: e}, err
}
