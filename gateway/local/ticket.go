package local

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/block"
	"millrace/client"
	"millrace/internal/errs"
)

// A ticket of this protocol is the masters' ticket plus the other fields of an entry,
// so that any gateway understands it, even after a restart:
//
//	u8 version = 1 | u8 flags (bit 0: Entry.Spread) | i64 mtime in ns, 0 unknown |
//	the masters' ticket
//
// in base64 for URLs, without padding. For a caller to whom modes apply, the masters' ticket has a seal
// in its Identity: the proof that this process has given it out. Without that, the leader is asked.
const (
	ticketVersion = 1
	ticketFixed   = 1 + 1 + 8
	flagSpread    = 1 << 0
)

// appendTicket appends the ticket of an entry that has one.
func appendTicket(b []byte, e *client.Entry) ([]byte, error) {
	var scratch [512]byte
	var flags byte
	if e.Spread {
		flags |= flagSpread
	}
	raw := append(scratch[:0], ticketVersion, flags)
	var mtime uint64
	if !e.MTime.IsZero() {
		mtime = uint64(e.MTime.UnixNano())
	}
	raw = binary.LittleEndian.AppendUint64(raw, mtime)
	raw, err := e.Ticket.AppendBinary(raw)
	if err != nil {
		return b, errs.E(errs.Internal, "write the ticket of", e.Path, err)
	}
	return base64.RawURLEncoding.AppendEncode(b, raw), nil
}

// maxTickets bounds the cache of tickets, at about a KiB each.
const maxTickets = 16384

// tickets caches parsed tickets. A program that rereads its files sends the same ones, and
// verifying a ticket costs several times as much as comparing it.
type tickets struct {
	key   []byte // of the seals
	seed  maphash.Seed
	known *lru.Cache[uint64, *readTicket]
}

type readTicket struct {
	raw   string
	entry *client.Entry
}

func newTickets() *tickets {
	known, _ := lru.New[uint64, *readTicket](maxTickets) // fails for a size below one only
	return &tickets{[]byte(rand.Text()), maphash.MakeSeed(), known}
}

// seal covers the file ID, from which the rest of a ticket cannot differ.
func (t *tickets) seal(of *block.Ticket) []byte {
	return (&block.Ticket{Tag: string(of.FileID[:])}).SignatureBy(t.key)
}

// issued returns an entry as the caller gets it.
func (t *task) issued(e *client.Entry) *client.Entry {
	if e.CheckBytes() != nil { // a ticket would stand for an empty file
		bare := *e
		bare.Ticket = nil
		return &bare
	}
	if t.c.local.Account == nil || e.Ticket == nil {
		return e
	}
	sealed, ticket := *e, *e.Ticket
	ticket.Identity, sealed.Ticket = string(t.c.s.tickets.seal(&ticket)), &ticket
	return &sealed
}

// entryOf returns the entry of path that a ticket stands for. It is Restricted unless that has a seal.
func (t *tickets) entryOf(path string, ticket []byte) (*client.Entry, error) {
	const op = "read the ticket of"
	var scratch [512]byte
	raw, err := base64.RawURLEncoding.AppendDecode(scratch[:0], ticket)
	if err == nil && (len(raw) < ticketFixed || raw[0] != ticketVersion || raw[1]&^flagSpread != 0) {
		err = errors.New("it is not one of this protocol")
	}
	if err != nil {
		return nil, errs.E(errs.Invalid, op, path, err)
	}
	key := maphash.Bytes(t.seed, raw)
	if v, ok := t.known.Get(key); ok && v.raw == string(raw) && v.entry.Path == path {
		return v.entry, nil
	}
	parsed, err := block.ParseTicket(raw[ticketFixed:])
	if err != nil {
		return nil, errs.E(errs.Invalid, op, path, err)
	}
	e := &client.Entry{
		Path: path, Size: parsed.Length, Tag: parsed.Tag, FileID: parsed.FileID, BlockSize: parsed.BlockSize,
		MountID: parsed.MountID, Ticket: parsed, Spread: raw[1]&flagSpread != 0,
	}
	e.Restricted = subtle.ConstantTimeCompare([]byte(parsed.Identity), t.seal(parsed)) == 0
	if ns := int64(binary.LittleEndian.Uint64(raw[2:])); ns != 0 {
		e.MTime = time.Unix(0, ns)
	}
	t.known.Add(key, &readTicket{string(raw), e})
	return e, nil
}
