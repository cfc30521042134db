package treefs

import (
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/client"
	"millrace/fuse/internal/fileattr"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
	"millrace/fuse/internal/shared"
	"millrace/internal/access"
	"millrace/internal/errs"
)

// Create implements dispatch.Changer.
func (t *FS) Create(_ <-chan struct{}, in *gofuse.CreateIn, name string, out *gofuse.CreateOut) gofuse.Status {
	dir := t.nodes.get(in.NodeId)
	create := func(bool) (*client.Entry, gofuse.Status) {
		e, err := t.make(dir, name, &in.Caller, fileattr.NewMode{Mode: fileattr.TypeFile | in.Mode, Umask: in.Umask}, client.NewInode{})
		return e, t.status("create", dir, err)
	}
	return t.CreateWith(in, dir.path(), name, out, create, func() (*client.Entry, error) {
		e, _, err := t.Leader.Lookup(t.Req.Life, dir.child(name))
		return e, err
	})
}

// CreateWith opens the file that makeFile makes, which is told whether it will be written, or else the one
// that find returns.
func (t *FS) CreateWith(in *gofuse.CreateIn, dir, name string, out *gofuse.CreateOut,
	makeFile func(open bool) (*client.Entry, gofuse.Status), find func() (*client.Entry, error),
) gofuse.Status {
	back, flags := t.Retries.Arrived(in.Pid, name, 0), in.Flags&^syscall.O_TRUNC
	if err := t.Leader.CheckWriterLimit(openfile.ForUser(t.writing, in.Uid)); err != nil && kernel.Writes(flags) { // or an empty file would be left
		return t.Faults.Status("create", shared.Join(dir, name), err)
	}
	e, status := makeFile(kernel.Writes(flags))
	made := status == gofuse.OK
	if status == gofuse.Status(syscall.EEXIST) && in.Flags&syscall.O_EXCL == 0 { // another host was faster
		if !back {
			t.Retries.Expect(in.Pid, name, kernel.Writes(in.Flags))
			return kernel.Retry // so that the kernel checks its mode
		}
		var err error
		e, err = t.openable(find, in.Owner)
		flags, status = in.Flags, t.Faults.Status("create", shared.Join(dir, name), err)
	}
	if status != gofuse.OK {
		return status
	}
	n := t.reply(&out.EntryOut, e)
	o, why, err := t.enter(t.Req.Life, n, e, &in.Caller, flags, true)
	if err != nil {
		t.nodes.forget(n, 1)
		return t.status("create", n, err)
	}
	if made && n.back && o.Writes {
		n.io.Lock()
		n.open.draft.unfinished = true
		n.io.Unlock()
	}
	t.fillAttr(&out.Attr, n, e)
	t.handOver(o, why, &out.OpenOut)
	return gofuse.OK
}

// openable returns the file that find does if a user may read and write it, whatever other groups the
// user has.
func (t *FS) openable(find func() (*client.Entry, error), user gofuse.Owner) (*client.Entry, error) {
	e, err := find()
	if err != nil || e == nil || e.Inode().Type != fileattr.TypeFile {
		return nil, errs.E(errs.Busy, "", "", err).WithHint("others keep making and removing it")
	}
	p, owner := t.Look.Permissions(false, fileattr.TraitsOf(e)), t.Look.Owner(e.Attr)
	file := &client.Attr{Mode: p.Mode, ACL: p.ACL, UID: owner.Uid, GID: owner.Gid}
	if user.Uid != 0 && !access.NewAccount(user.Uid, func() []uint32 { return []uint32{user.Gid} }).Permits(file, access.MayRead|access.MayWrite) {
		return nil, errs.Permission
	}
	return e, nil
}
