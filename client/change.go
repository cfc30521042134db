package client

import (
	"context"
	"fmt"
	gopath "path"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/api/wire"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/leader"
)

type (
	// Attr is the mode and owner of a file, and the target of a symbolic link.
	Attr = attr.Attr
	// AttrChange says which attributes are to be set.
	AttrChange = attr.Change
	// ACL is a POSIX access control list.
	ACL = attr.ACL
)

// RemoveOptions say what Remove may remove.
type RemoveOptions struct {
	// Dir wants an empty directory. Without it a directory is ErrIsDir.
	Dir bool
	// IfVersion is the Entry.Tag that the file must have: else ErrStale.
	IfVersion string
	// Prune lets the directories above go with their last file, as they do in S3.
	Prune bool
	// Cached removes an object with one request, as a mount does: the leader relies on its
	// cached entry. The removal may then succeed though the object was deleted outside the
	// cluster, also if a directory has its name now. If it is interrupted and then finds
	// another version, the error says that the outcome is unknown.
	Cached bool
}

// RenameOptions say what Rename may do.
type RenameOptions struct {
	// NoReplace wants the new name to be free: else ErrExists.
	NoReplace bool
	// IfVersion is the Entry.Tag that the file must have under its old name: else ErrStale.
	IfVersion string
	// Cached renames an object without looking its names up, as a mount does: the leader relies
	// on its cached entries, and the requests' conditions find out if a file has changed since.
	// They do not find a directory that was made at the new name outside the cluster.
	Cached bool
}

// MkdirOptions say how a directory is made.
type MkdirOptions struct {
	// Parents makes the directories above too, and takes one that exists for success.
	Parents bool
	Attr    AttrChange
}

// Remove removes a file or an empty directory from the under-store.
func (c *Client) Remove(ctx context.Context, path string, o RemoveOptions) error {
	_, err := c.edit(ctx, "remove", path, &api.EditRequest{
		Op: api.EditOp_EDIT_OP_REMOVE, Dir: o.Dir, IfVersion: []byte(o.IfVersion), Prune: o.Prune, Cached: o.Cached,
	})
	return err
}

// MaxRemoveFiles is the most files of one call of RemoveFiles.
const MaxRemoveFiles = 1000

// RemoveFiles removes files of one directory, as List has shown them, with one request to
// the under-store. It is for trees that go as a whole: a file that was replaced since it
// was listed may be removed too. It reports for each file whether it is known to be gone,
// also beside an error. Remove the others with Remove, which tells why one cannot go. It is
// ErrUnsupported where the under-store or the leader removes files only one by one.
func (c *Client) RemoveFiles(ctx context.Context, files []*Entry) (removed []bool, err error) {
	const op = "remove files in"
	removed = make([]bool, len(files))
	if len(files) == 0 {
		return removed, nil
	}
	dir := gopath.Dir(files[0].Path)
	r := &api.RemoveFilesRequest{Path: []byte(dir), SeenIndex: c.masters.SeenIndex(), Subscriber: c.invalidations.subscriber}
	paths := make([]string, len(files))
	for i, e := range files {
		if gopath.Dir(e.Path) != dir || e.Dir {
			return removed, errs.E(errs.Invalid, op, dir, fmt.Errorf("%s is no file of this directory", e.Path))
		}
		paths[i] = e.Path
		r.Files = append(r.Files, &api.ListedFile{Name: []byte(gopath.Base(e.Path)), Tag: []byte(e.Tag)})
	}
	defer c.entries.invalidate(paths...)
	err = c.masters.Retry(ctx, leader.IfRefused, func(ctx context.Context, cc *grpc.ClientConn) error {
		ctx, cancel := context.WithTimeout(ctx, c.lookTimeout())
		defer cancel()
		reply, err := api.NewWriteServiceClient(cc).RemoveFiles(ctx, r)
		copy(removed, reply.GetRemoved())
		return err
	})
	return removed, errs.WrapOnce(err, op, dir)
}

// Rename gives a file or directory another name, and returns its entry there, with a
// ticket. Between under-stores, and for a directory of S3 that is not empty, it is
// ErrCrossStore. The directory of the new name must exist.
func (c *Client) Rename(ctx context.Context, from, to string, o RenameOptions) (*Entry, error) {
	to, err := clean("rename to", to)
	if err != nil {
		return nil, err
	}
	return c.edit(ctx, "rename", from, &api.EditRequest{
		Session: c.trees.session.Current(),
		Op:      api.EditOp_EDIT_OP_RENAME, To: []byte(to), NoReplace: o.NoReplace, IfVersion: []byte(o.IfVersion), Cached: o.Cached,
	})
}

// Mkdir makes a directory.
func (c *Client) Mkdir(ctx context.Context, path string, o MkdirOptions) (*Entry, error) {
	return c.edit(ctx, "mkdir", path, &api.EditRequest{Op: api.EditOp_EDIT_OP_MKDIR, Parents: o.Parents, Attr: wire.FromChange(o.Attr)})
}

// SetAttr changes attributes, and returns the entry with a ticket: the version may be
// another one then. If ifVersion is not empty, the file must have it: else ErrStale.
func (c *Client) SetAttr(ctx context.Context, path, ifVersion string, change AttrChange) (*Entry, error) {
	return c.edit(ctx, "set attributes of", path, &api.EditRequest{Op: api.EditOp_EDIT_OP_SET_ATTR, IfVersion: []byte(ifVersion), Attr: wire.FromChange(change)})
}

// ParseACL reads an ACL such as "user::rw-,user:1001:r--,group::---,mask::r--,other::---".
func ParseACL(text string) (ACL, error) { return attr.ParseACL(text) }

// Xattrs returns the extended attributes that the under-store keeps. It is ErrUnsupported
// where Entry.Attr is nil.
func (c *Client) Xattrs(ctx context.Context, path string) (map[string][]byte, error) {
	all := make(map[string][]byte)
	err := c.askWrites(ctx, "read attributes of", path, func(ctx context.Context, writes api.WriteServiceClient, p []byte) error {
		reply, err := writes.Xattrs(ctx, &api.XattrsRequest{Path: p})
		for _, x := range reply.GetXattrs() {
			all[string(x.GetName())] = append([]byte{}, x.GetValue()...) // not nil, which in a change removes it
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// Symlink makes a symbolic link at path. To copy one, set a.Origin to its Attr.Origin.
func (c *Client) Symlink(ctx context.Context, path, target string, a AttrChange) (*Entry, error) {
	r := &api.EditRequest{Op: api.EditOp_EDIT_OP_SYMLINK, To: []byte(target), Attr: wire.FromChange(a), Origin: []byte(a.Origin)}
	return c.edit(ctx, "make link", path, r)
}

// openWrite asks the leader whether a file may be written at path, and returns the
// one that is there, with its ticket; nil if there is none. A commit at the path ends
// the reservation of a holder.
func (c *Client) openWrite(ctx context.Context, path string, r *api.OpenWriteRequest) (e *Entry, reply *api.OpenWriteReply, err error) {
	err = c.askWrites(ctx, "write", path, func(ctx context.Context, writes api.WriteServiceClient, p []byte) (err error) {
		asked := time.Now()
		r.Path, r.SeenIndex = p, c.masters.SeenIndex()
		if reply, err = writes.OpenWrite(ctx, r); reply.GetEntry() != nil {
			e, err = entryOf(reply.GetEntry(), reply.GetValidMs(), asked)
		}
		return err
	})
	return e, reply, err
}

// awaitOpenWrite repeats openWrite while the leader waits for uploads, as it does for WriteOptions.Through.
func (c *Client) awaitOpenWrite(ctx context.Context, path string, r *api.OpenWriteRequest) (*Entry, *api.OpenWriteReply, error) {
	for {
		if e, reply, err := c.openWrite(ctx, path, r); !r.GetThrough() || errs.KindOf(err) != errs.Unavailable || ctx.Err() != nil {
			return e, reply, err
		}
	}
}

// unreserve gives up a reservation.
func (c *Client) unreserve(ctx context.Context, path, holder string) error {
	return c.askWrites(ctx, "give up the name", path, func(ctx context.Context, writes api.WriteServiceClient, p []byte) error {
		_, err := writes.Unreserve(ctx, &api.UnreserveRequest{Path: p, Holder: holder})
		return err
	})
}

// askWrites makes a call about a path that may be repeated without harm.
func (c *Client) askWrites(ctx context.Context, op, path string, ask func(context.Context, api.WriteServiceClient, []byte) error) error {
	path, err := clean(op, path)
	if err != nil {
		return err
	}
	return c.masters.CallFor(ctx, c.lookTimeout(), op, path, func(ctx context.Context, cc *grpc.ClientConn) error {
		return ask(ctx, api.NewWriteServiceClient(cc), []byte(path))
	})
}
