package namecache

import (
	"math"
	"strings"
	"time"

	"millrace/block"
	"millrace/client"
	"millrace/fuse/internal/packtime"
)

// packed is the compact form of an answer: it leaves out what can be derived, and shares
// its strings.
type packed struct {
	path             string
	tag              string
	fileID           block.FileID
	asked, until     packtime.Moment
	complete         packtime.Moment
	size             int64
	mtime            packtime.Stamp
	blockSize        int64
	mountID          uint64
	expiry           int64         // of a plain ticket, Unix ms; 0: never
	ticket           *block.Ticket // one that is not plain
	attr             *client.Attr
	ticketAt         uint32 // where in path the ticket's begins
	kind             packedKind
	plainTicket      bool // there is a ticket, and it can be derived from the other fields
	unsettled        bool // of that ticket
	spread           bool
	writable, strict bool
	writeBack        bool
}

type packedKind uint8

const (
	packedAbsent packedKind = iota
	packedFile
	packedDir
)

// pack returns the answer about a path.
func (c *Cache) pack(p string, a *Answer) packed {
	x := packed{path: p, asked: c.epoch.Moment(a.Asked), until: c.epoch.Moment(a.Until)}
	e := a.Entry
	switch {
	case e == nil:
		return x
	case e.Dir:
		x.kind = packedDir
	default:
		x.kind = packedFile
	}
	x.path, x.tag, x.fileID, x.size, x.blockSize, x.mountID = e.Path, e.Tag, e.FileID, e.Size, e.BlockSize, e.MountID
	x.spread, x.attr, x.writable, x.strict, x.writeBack = e.Spread, e.Attr, e.Writable, e.StrictAttr, e.WriteBack
	x.mtime, x.complete = packtime.StampOf(e.MTime), c.epoch.Moment(e.CompleteUntil)
	if t := e.Ticket; t != nil {
		x.packTicket(t)
	}
	return x
}

func (x *packed) packTicket(t *block.Ticket) {
	at := len(x.path) - len(t.Path)
	x.plainTicket = at >= 0 && strings.HasSuffix(x.path, t.Path) && uint64(at) <= math.MaxUint32 &&
		t.MountID == x.mountID && t.Tag == x.tag && t.Length == x.size && t.BlockSize == x.blockSize && t.FileID == x.fileID &&
		t.KeyID == 0 && t.Identity == "" && len(t.Signature) == 0
	if !x.plainTicket {
		x.ticket = t
		return
	}
	x.ticketAt, x.unsettled = uint32(at), t.Unsettled
	if !t.Expiry.IsZero() {
		x.expiry = t.Expiry.UnixMilli()
	}
}

// hasTicket reports whether the answer has a ticket.
func (x *packed) hasTicket() bool { return x.plainTicket || x.ticket != nil }

// takeTicket makes the ticket of another answer about the same version this
// one's.
func (x *packed) takeTicket(from *packed) {
	x.ticket, x.plainTicket, x.ticketAt, x.unsettled, x.expiry = from.ticket, from.plainTicket, from.ticketAt, from.unsettled, from.expiry
	// So do the fields from which it is derived.
	x.path, x.tag, x.size, x.blockSize, x.mountID = from.path, from.tag, from.size, from.blockSize, from.mountID
}

// unpack is the reverse of pack.
func (c *Cache) unpack(x *packed) Answer {
	a := Answer{Asked: c.epoch.Time(x.asked), Until: c.epoch.Time(x.until)}
	if x.kind == packedAbsent {
		return a
	}
	// One piece of memory for both.
	both := &struct {
		entry  client.Entry
		ticket block.Ticket
	}{entry: c.entry(x)}
	if x.plainTicket {
		both.ticket = block.Ticket{
			MountID: x.mountID, Path: x.path[x.ticketAt:], Tag: x.tag, Length: x.size, BlockSize: x.blockSize,
			FileID: x.fileID, Unsettled: x.unsettled,
		}
		if x.expiry != 0 {
			both.ticket.Expiry = time.UnixMilli(x.expiry).UTC()
		}
		both.entry.Ticket = &both.ticket
	}
	a.Entry = &both.entry
	return a
}

// entry returns the entry of an answer that something is there, without a
// plain ticket.
func (c *Cache) entry(x *packed) client.Entry {
	return client.Entry{
		Path: x.path, Dir: x.kind == packedDir, Size: x.size, MTime: x.mtime.Time(), Tag: x.tag, FileID: x.fileID,
		BlockSize: x.blockSize, MountID: x.mountID, Ticket: x.ticket, Spread: x.spread, ValidUntil: c.epoch.Time(x.until),
		Attr: x.attr, Writable: x.writable, StrictAttr: x.strict, WriteBack: x.writeBack, CompleteUntil: c.epoch.Time(x.complete),
	}
}

// texts returns the bytes that the answer's texts take.
func (x *packed) texts() int {
	n := len(x.path) + len(x.tag)
	if t := x.ticket; t != nil {
		n += ticketOverhead + len(t.Path) + len(t.Tag) + len(t.Identity) + len(t.Signature)
	}
	if x.attr != nil {
		n += attrOverhead + len(x.attr.Link) + len(x.attr.Via) + len(x.attr.Origin) + len(x.attr.ACL) + len(x.attr.DefaultACL)
		if x.attr.Inode != nil {
			n += attrOverhead + len(x.attr.Inode.ETag)
		}
	}
	return n
}

// attrOverhead is what attributes take beside their text, in bytes, and so does an inode.
const attrOverhead = 176

// ticketOverhead is what a ticket takes beside its texts, in bytes.
const ticketOverhead = 160
