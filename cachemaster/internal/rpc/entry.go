package rpc

import (
	"cmp"
	"context"
	"strings"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/internal/modes"
	"millrace/cachemaster/namespace"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// entry describes f to the caller.
func (d *Deps) entry(ctx context.Context, f *namespace.File, withTicket bool) (*api.Entry, error) {
	return d.checkedEntry(ctx, d.Modes.For(ctx), f, withTicket)
}

// checkedEntry is the one way of a ticket to a client. A file that modes close to the caller has none,
// and no ETag by which its bytes could be guessed.
func (d *Deps) checkedEntry(ctx context.Context, c *modes.Checker, f *namespace.File, withTicket bool) (*api.Entry, error) {
	v, err := c.File(ctx, f)
	if err != nil {
		return nil, err
	}
	withTicket = withTicket && v.Denied == nil && f.Info.Type == ufs.File
	covered := withTicket && d.Modes.Covers(f.Mount)
	var key []byte
	if caller := authz.CallerOf(ctx); covered && cmp.Or(caller.Rights.Account, caller.Maker) != nil { // others need no signature
		key = d.Modes.Key(f.Mount)
	}
	e, err := d.describe(f, withTicket, key)
	if i := e.GetAttr().GetInode(); i != nil && v.Denied != nil {
		i.Etag = ""
	}
	if err == nil {
		e.Restricted = covered && !v.Public && !d.Modes.Off
	}
	return e, err
}

// addAttr adds the attributes, and what can be changed.
func (d *Deps) addAttr(e *api.Entry, f *namespace.File) {
	a, writable := f.Info.Attr, ufs.Writable(f.Mount.Options)
	direct := f.Mount.Tree() == nil && namespace.IsFileSystem(f.Mount)
	if direct && f.Info.Path == "" && f.Info.Type == ufs.Dir {
		a = d.Modes.ShownRoot(f.Mount, a)
	}
	if !writable && f.Mount.Tree() == nil && a == nil {
		return
	}
	e.WriteBack, e.ReadOnlyStore = f.Mount.Back != nil, !writable
	e.Attr, e.StrictAttr = wire.FromAttr(a), namespace.StrictAttr(f.Mount)
	e.Writable = writable && !e.GetAttr().GetInode().GetReadOnly()
	if direct && !writable {
		e.Attr.ReadOnly = true
	}
	if a != nil && a.Link != "" && (d.Security.On() || a.Trust == attr.Inert) {
		e.Attr.Origin = []byte(a.Trust.Origin(string(f.Mount.Path)))
	}
}

// describe signs the ticket if it is given a key. The bytes of all fields are in one array.
func (d *Deps) describe(f *namespace.File, withTicket bool, key []byte) (*api.Entry, error) {
	e := &api.Entry{Type: api.FileType_FILE_TYPE_DIR, MountId: f.Mount.ID}
	mtime, err := d.DirTimes.ModTime(f)
	if err != nil {
		return nil, err
	}
	e.MtimeMs, e.MtimeRest = wire.MTime(mtime)
	d.addAttr(e, f)
	if f.Info.Type == ufs.Dir {
		e.Path, e.Marker = []byte(f.Path), f.Info.Marker
		return e, nil
	}
	t := d.Namespace.Ticket(f)
	if key != nil && t.Signature == nil {
		t.Signature = t.SignatureBy(key)
	}
	b := make([]byte, 0, len(f.Path)+2*len(t.Tag)+len(t.FileID)+ticketOverhead+len(t.Path)+len(t.Signature))
	b, e.Path = field(b, append(b, f.Path...))
	b, e.Tag = field(b, append(b, f.Info.Tag...))
	b, e.FileId = field(b, append(b, t.FileID[:]...))
	encoded, err := t.AppendBinary(b) // it checks the bounds too
	if err != nil {
		return nil, errs.E(errs.Invalid, "issue ticket", f.Path, err)
	}
	e.Type = api.FileType_FILE_TYPE_FILE
	e.Spread = f.Mount.Options[ufs.OptionPlacement] == ufs.PlacementSpread
	e.Size, e.Open, e.StorageClass = f.Info.Size, f.Info.Open, strings.ToValidUTF8(f.Info.Class, "?")
	e.BlockSize = t.BlockSize
	if withTicket {
		_, e.Ticket = field(b, encoded)
	}
	return e, nil
}

// ticketOverhead is what an encoded ticket without a signature takes beside
// its path and tag, in bytes.
const ticketOverhead = 72

// field returns what longer has beyond b, so that appending to it touches
// nothing behind it.
func field(b, longer []byte) (all, added []byte) {
	return longer, longer[len(b):len(longer):len(longer)]
}

// leftOutProtos tells the latest names that lists of each under-store mount left
// out, as many as fit in a message.
func leftOutProtos(mounts []namespace.LeftOut) []*api.MountLeftOut {
	var list []*api.MountLeftOut
	bytes := 0
	for _, at := range mounts {
		told := &api.MountLeftOut{Mount: []byte(at.Mount), More: at.More}
		for _, o := range at.Names {
			name := leftOutProto(o)
			if bytes += leftOutBytes(name); bytes > batchTarget {
				told.More = true
				break
			}
			told.Names = append(told.Names, name)
		}
		list = append(list, told)
	}
	return list
}

// leftOutProto describes a name whose path is that of the namespace.
func leftOutProto(o ufs.LeftOut) *api.LeftOut {
	return &api.LeftOut{Path: []byte(o.Path), Kind: uint32(errs.KindOf(o.Err)), Reason: convert.Reason(o.Err.Error())}
}

// leftOutBytes is about what a name takes in a message.
func leftOutBytes(o *api.LeftOut) int { return len(o.GetPath()) + len(o.GetReason()) + 16 }
