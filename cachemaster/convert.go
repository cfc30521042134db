package cachemaster

import (
	"maps"
	"strings"
	"time"
	"unicode/utf8"

	"millrace/api"
	"millrace/api/wire"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/ufs"
)

func mountProto(m *fsm.Mount) *api.UFSMount {
	return &api.UFSMount{
		Id: m.ID, Path: []byte(m.Path), Uri: m.URI, Options: maps.Clone(m.Options), BlockSize: m.BlockSize,
		Freshness: string(m.Freshness), TtlMs: m.TTLMillis,
	}
}

func mountsProto(st *fsm.State) *api.Mounts {
	t := &api.Mounts{Version: st.MountsVersion}
	for i := range st.Mounts {
		t.Mounts = append(t.Mounts, mountProto(&st.Mounts[i]))
	}
	return t
}

func placementProto(st *fsm.State) *api.Placement {
	p := st.Placement()
	t := &api.Placement{Epoch: p.Epoch, WholeFileLimit: p.WholeFileLimit}
	for _, w := range p.Workers {
		t.Workers = append(t.Workers, &api.PlacedWorker{Id: string(w.ID), Weight: w.Weight})
	}
	return t
}

func addressesProto(a fsm.Addresses) *api.WorkerAddresses {
	return &api.WorkerAddresses{Grpc: a.GRPC, Data: a.Data, Http: a.HTTP, UnixSocket: a.UnixSocket, BootId: a.BootID}
}

func addressesOf(a *api.WorkerAddresses) fsm.Addresses {
	return fsm.Addresses{GRPC: a.GetGrpc(), Data: a.GetData(), HTTP: a.GetHttp(), UnixSocket: a.GetUnixSocket(), BootID: a.GetBootId()}
}

// millis returns t in Unix milliseconds; 0 for the zero time.
func millis(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

// ofMillis is the reverse of millis.
func ofMillis(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms).UTC()
}

// entry describes f to clients. The bytes of all its fields are in one array.
func (m *Master) entry(f *namespace.File, withTicket bool) (*api.Entry, error) {
	e := &api.Entry{Type: api.FileType_FILE_TYPE_DIR, MountId: f.Mount.ID}
	mtime, err := m.modified(f)
	if err != nil {
		return nil, err
	}
	e.MtimeMs, e.MtimeRest = wire.MTime(mtime)
	if ufs.Writable(f.Mount.Options) {
		e.Writable, e.Attr, e.StrictAttr = true, wire.FromAttr(f.Info.Attr), namespace.StrictAttr(f.Mount)
	}
	if f.Info.Type == ufs.Dir {
		e.Path = []byte(f.Path)
		return e, nil
	}
	t := m.ns.Ticket(f)
	b := make([]byte, 0, len(f.Path)+2*len(t.Tag)+len(t.FileID)+ticketOverhead+len(t.Path))
	b, e.Path = field(b, append(b, f.Path...))
	b, e.Tag = field(b, append(b, f.Info.Tag...))
	b, e.FileId = field(b, append(b, t.FileID[:]...))
	encoded, err := t.AppendBinary(b) // it checks the bounds too
	if err != nil {
		return nil, errs.E(errs.Invalid, "issue ticket", f.Path, err)
	}
	e.Type = api.FileType_FILE_TYPE_FILE
	e.Spread = f.Mount.Options[ufs.OptionPlacement] == ufs.PlacementSpread
	e.Size = f.Info.Size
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

// maxReason bounds what is said of one name, in bytes.
const maxReason = 1 << 10

// leftOutProto describes a name whose path is that of the namespace.
func leftOutProto(o ufs.LeftOut) *api.LeftOut {
	return &api.LeftOut{Path: []byte(o.Path), Kind: uint32(errs.KindOf(o.Err)), Reason: shortened(o.Err.Error())}
}

// shortened returns a reason as a message can hold it.
func shortened(reason string) string {
	reason = strings.ToValidUTF8(reason, string(utf8.RuneError))
	if len(reason) > maxReason {
		reason = strings.ToValidUTF8(reason[:maxReason], "") + "..."
	}
	return reason
}

// leftOutBytes is about what a name takes in a message.
func leftOutBytes(o *api.LeftOut) int { return len(o.GetPath()) + len(o.GetReason()) + 16 }
