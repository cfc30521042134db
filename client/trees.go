package client

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/client/internal/dirlease"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/session"
)

// Inode is what only a tree knows of a file or directory.
type Inode = attr.Inode

// Inode returns nil unless the entry is of a native under-store, or held by the tree of one with write-back.
func (e *Entry) Inode() *Inode {
	if e.Attr == nil {
		return nil
	}
	return e.Attr.Inode
}

// Trees reads and changes native under-stores, and those with write-back, by inode numbers, as a mount
// does. Symbolic links are not followed. An inode that was removed is ErrStale a few seconds after the
// last File of it was closed. Entries of files have tickets, except in a DirPage. It is safe for
// concurrent use.
type Trees struct {
	c         *Client
	session   *session.Keeper
	open      *openInodes
	rewriters *rewriters
	leases    *dirlease.Cache[*Entry]
	leasing   *sync.Once
	fence     uint64
}

// Fenced returns a view of t whose changes fail once a session has ended, and with it the locks that
// a Locker has set in it. With 0 they do not.
func (t *Trees) Fenced(session uint64) *Trees {
	fenced := *t
	fenced.fence = session
	return &fenced
}

// Trees returns the client's access to native under-stores by inodes.
func (c *Client) Trees() *Trees { return c.trees }

// Name is a name in a directory of a tree.
type Name struct {
	Mount, Dir uint64 // Entry.MountID and Inode.Number of the directory
	Name       string
	// Path takes the place of Dir and Name in the changes of an under-store with write-back. It is
	// in the namespace. What the under-store has there enters the tree.
	Path string
}

func (n Name) message() *api.TreeName {
	if n.Path != "" {
		return &api.TreeName{Path: []byte(n.Path)}
	}
	return &api.TreeName{Dir: n.Dir, Name: []byte(n.Name)}
}

func (t *Trees) ask(ctx context.Context, op string, f func(context.Context, api.TreeServiceClient) error) error {
	return t.c.masters.Call(ctx, op, "", func(ctx context.Context, cc *grpc.ClientConn) error { return f(ctx, api.NewTreeServiceClient(cc)) })
}

// Lookup returns what has a name; nil if nothing has. dir is the present path of its directory, or
// empty if that was removed.
func (t *Trees) Lookup(ctx context.Context, at Name) (e *Entry, dir string, err error) {
	asked := time.Now()
	if e, dir, ok := t.leases.Lookup(at.Dir, at.Name); ok && at.Name != "" {
		return cached(e, asked), dir, nil
	}
	return t.lookup(ctx, &api.TreeLookupRequest{Inode: at.Dir, Name: []byte(at.Name)})
}

func (t *Trees) lookup(ctx context.Context, r *api.TreeLookupRequest) (e *Entry, dir string, err error) {
	err = t.ask(ctx, "look up", func(ctx context.Context, trees api.TreeServiceClient) error {
		asked, request := time.Now(), t.leases.Ask()
		r.Holder = request.Holder
		reply, err := trees.Lookup(ctx, r)
		if dir = string(reply.GetDir()); reply.GetEntry() != nil {
			e, err = inodeEntryOf(reply.GetEntry(), asked)
		}
		if err == nil {
			t.learn(request, r, reply, e)
		}
		return err
	})
	return e, dir, err
}

// Stat describes an inode, with one of its paths.
func (t *Trees) Stat(ctx context.Context, inode uint64) (*Entry, error) {
	asked := time.Now()
	if e, ok := t.leases.Stat(inode); ok {
		return cached(e, asked), nil
	}
	return t.stat(ctx, &api.TreeLookupRequest{Inode: inode})
}

// StatToWrite is Stat for a file that is about to be written. Under write-back it has no links if somebody
// else has replaced or removed its object.
func (t *Trees) StatToWrite(ctx context.Context, inode uint64) (*Entry, error) {
	return t.stat(ctx, &api.TreeLookupRequest{Inode: inode, ToWrite: true})
}

func (t *Trees) stat(ctx context.Context, r *api.TreeLookupRequest) (*Entry, error) {
	e, _, err := t.lookup(ctx, r)
	if e == nil && err == nil {
		err = errs.Stale
	}
	return e, err
}

func inodeEntryOf(m *api.Entry, asked time.Time) (*Entry, error) {
	e, err := entryOf(m, 0, asked)
	if err == nil && e.Inode() == nil {
		return nil, errs.E(errs.Internal, "", e.Path, errors.New("a master's answer has no inode"))
	}
	return e, err
}

// DirPage is a part of a directory.
type DirPage struct {
	Names   []string
	Entries []*Entry // of the names
	Cursor  string   // for the next page; empty after the last one
}

// ReadDir returns the page of a directory that follows a cursor; the first one for "". With UseLeases the names are
// the present ones, while the attributes of each entry are as old as its Asked says.
func (t *Trees) ReadDir(ctx context.Context, inode uint64, cursor string) (page DirPage, err error) {
	if page, ok := t.cachedPage(inode); ok && cursor == "" {
		return page, nil
	}
	err = t.ask(ctx, "list", func(ctx context.Context, trees api.TreeServiceClient) error {
		asked, request := time.Now(), t.leases.Ask()
		reply, err := trees.ReadDir(ctx, &api.TreeReadDirRequest{Inode: inode, After: []byte(cursor), Holder: request.Holder})
		page = DirPage{Cursor: string(reply.GetCursor())}
		for i := 0; i < min(len(reply.GetEntries()), len(reply.GetNames())) && err == nil; i++ {
			var e *Entry
			e, err = inodeEntryOf(reply.GetEntries()[i], asked)
			page.Names, page.Entries = append(page.Names, string(reply.GetNames()[i])), append(page.Entries, e)
		}
		if len(reply.GetLeased()) > 0 && err == nil {
			t.learnPage(request, inode, cursor, reply, page)
		}
		return err
	})
	return page, err
}

// Xattrs returns the extended attributes of an inode.
func (t *Trees) Xattrs(ctx context.Context, inode uint64) (map[string][]byte, error) {
	all := make(map[string][]byte)
	return all, t.ask(ctx, "read attributes", func(ctx context.Context, trees api.TreeServiceClient) error {
		reply, err := trees.InodeXattrs(ctx, &api.TreeLookupRequest{Inode: inode})
		for _, x := range reply.GetXattrs() {
			all[string(x.GetName())] = x.GetValue()
		}
		return err
	})
}

// Space says how full a native under-store is. What is free is so within its quota and on the
// workers' disks.
type Space struct{ UsedBytes, FreeBytes, UsedInodes, FreeInodes int64 }

// Space returns that of the under-store with an Entry.MountID.
func (t *Trees) Space(ctx context.Context, mount uint64) (s Space, err error) {
	err = t.ask(ctx, "ask for free space", func(ctx context.Context, trees api.TreeServiceClient) error {
		reply, err := trees.Space(ctx, &api.TreeSpaceRequest{Volume: mount})
		s = Space{reply.GetUsedBytes(), reply.GetFreeBytes(), reply.GetUsedInodes(), reply.GetFreeInodes()}
		return err
	})
	return s, err
}

// change returns the entry of the inode that was changed; nil if the caller may not see it any more.
func (t *Trees) change(ctx context.Context, op *api.TreeOp) (e *Entry, err error) {
	var reply *api.TreeChangeReply
	own, certain := t.beginChange(op), true
	err = t.session.Change(ctx, func(ctx context.Context, cc *grpc.ClientConn, stamp session.Stamp) (_ bool, err error) {
		op.Stamp, op.Fence, op.Holder = wire.FromStamp(stamp), t.fence, own.Holder
		reply, err = api.NewTreeServiceClient(cc).Change(ctx, op)
		if certain = certain && isAnswer(err); reply.GetNeverMade() {
			return true, session.ErrNeverMade
		}
		if reply.GetEntry() != nil {
			e, err = inodeEntryOf(reply.GetEntry(), time.Now())
		}
		return reply.GetExpired(), err
	})
	if certain {
		own.End(itemOf(e, reply.GetEntry()), namedAfter(op, e)...)
	} else {
		own.Fail()
	}
	for copying := reply.GetCopying(); copying && e != nil && err == nil; {
		err = t.ask(ctx, "wait for the copy of a renamed object", func(ctx context.Context, trees api.TreeServiceClient) error {
			reply, err := trees.Lookup(ctx, &api.TreeLookupRequest{Inode: e.Inode().Number, Secure: true})
			copying = reply.GetCopying()
			return err
		})
	}
	return e, err
}

// changeAt is change for an operation on a name. The leader does not tell this client of one by path.
func (t *Trees) changeAt(ctx context.Context, at Name, op *api.TreeOp) (*Entry, error) {
	if op.Volume = at.Mount; at.Path == "" {
		return t.change(ctx, op)
	}
	op.Subscriber = t.c.invalidations.subscriber
	e, err := t.change(ctx, op)
	if to := op.GetRename().GetTo(); to != nil {
		t.c.entries.invalidateTrees(at.Path, string(to.GetPath()))
	} else {
		t.c.entries.invalidate(at.Path)
	}
	return e, err
}

// seen is for the changes whose callers need the entry.
func seen(e *Entry, err error) (*Entry, error) {
	if e == nil && err == nil {
		err = errs.E(errs.Permission, "", "", errors.New("it was changed, and then moved out of the caller's grants"))
	}
	return e, err
}

// NewInode is what Make makes.
type NewInode struct {
	Type   uint32 // the S_IFMT bits of a mode
	Attr   AttrChange
	Device uint32 // of a device file
	Target string // of a symbolic link

	// Under write-back:
	Open  bool // the caller is going to write it, and ends that by a commit or by Closed
	Plain bool // an object would be shown with this mode and owner too, so they need not outlast the upload

	// Unnamed makes a regular file as O_TMPFILE does: it counts as removed from its name, and Link can give it one.
	Unnamed bool
}

// Make makes an inode at a name that is free.
func (t *Trees) Make(ctx context.Context, at Name, n NewInode) (*Entry, error) {
	made := &api.TreeMake{
		At: at.message(), Type: n.Type, Attr: wire.FromChange(n.Attr), Device: n.Device,
		Target: []byte(n.Target), Origin: []byte(n.Attr.Origin), Open: n.Open, Plain: n.Plain,
	}
	if n.Unnamed {
		made.Type, made.Unnamed = 0, true
	}
	return seen(t.changeAt(ctx, at, &api.TreeOp{Change: &api.TreeOp_Make{Make: made}}))
}

// Link gives an inode another name.
func (t *Trees) Link(ctx context.Context, inode uint64, at Name) (*Entry, error) {
	return seen(t.changeAt(ctx, at, &api.TreeOp{Change: &api.TreeOp_Link{Link: &api.TreeLink{Inode: inode, At: at.message()}}}))
}

// Unlink removes the name of a file, or with dir that of an empty directory. It returns what had
// the name, unless the caller may not see that any more.
func (t *Trees) Unlink(ctx context.Context, at Name, dir bool) (*Entry, error) {
	return t.changeAt(ctx, at, &api.TreeOp{Change: &api.TreeOp_Unlink{Unlink: &api.TreeUnlink{At: at.message(), Dir: dir}}})
}

// RenameMode says what a rename does to what has the new name.
type RenameMode uint8

// The modes of renameat2(2).
const (
	RenameReplace RenameMode = iota
	RenameNoReplace
	RenameExchange
)

// Rename moves a name. It returns what Unlink does.
func (t *Trees) Rename(ctx context.Context, from, to Name, mode RenameMode) (*Entry, error) {
	rename := &api.TreeRename{From: from.message(), To: to.message(), NoReplace: mode == RenameNoReplace, Exchange: mode == RenameExchange}
	return t.changeAt(ctx, from, &api.TreeOp{Change: &api.TreeOp_Rename{Rename: rename}})
}

// XattrCondition is what a change wants of the extended attributes that it names.
type XattrCondition uint8

// The conditions of setxattr(2).
const (
	XattrsAny     XattrCondition = iota
	XattrsMissing                // else ErrExists
	XattrsPresent                // else ErrNotFound
)

// SetAttr changes the attributes of an inode.
func (t *Trees) SetAttr(ctx context.Context, mount, inode uint64, c AttrChange, want XattrCondition) (*Entry, error) {
	set := &api.TreeSetAttr{Inode: inode, Attr: wire.FromChange(c), XattrsMissing: want == XattrsMissing, XattrsPresent: want == XattrsPresent}
	return seen(t.change(ctx, &api.TreeOp{Volume: mount, Change: &api.TreeOp_SetAttr{SetAttr: set}}))
}

// SetAttrAt is SetAttr for what has a Name.Path. That enters the tree, also if c changes nothing. If
// ifVersion is not empty, the file must have the bytes of that Entry.Tag: else ErrStale.
func (t *Trees) SetAttrAt(ctx context.Context, at Name, ifVersion string, c AttrChange, want XattrCondition) (*Entry, error) {
	set := &api.TreeSetAttr{At: at.message(), IfTag: []byte(ifVersion), XattrsMissing: want == XattrsMissing, XattrsPresent: want == XattrsPresent}
	if !c.IsZero() {
		set.Attr = wire.FromChange(c)
	}
	return seen(t.changeAt(ctx, at, &api.TreeOp{Change: &api.TreeOp_SetAttr{SetAttr: set}}))
}

// Closed tells write-back that a file is finished as NewInode.Open or Writer.Save have left it.
func (t *Trees) Closed(ctx context.Context, mount, inode uint64) error {
	_, err := t.change(ctx, &api.TreeOp{Volume: mount, Change: &api.TreeOp_SetAttr{SetAttr: &api.TreeSetAttr{Inode: inode, Closed: true}}})
	return err
}
