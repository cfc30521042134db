package index

import (
	"encoding/binary"
	"errors"
	"fmt"

	"millrace/block"
)

// Types of index records. Numbers are never changed or reused; a reader skips
// unknown types from typeOptional on and refuses the others.
const (
	TypePart       = 1 // a backing file exists
	TypePages      = 2 // pages are present
	TypeDropPages  = 3 // pages are gone
	TypeDropPart   = 4 // a backing file is gone
	TypeCheckpoint = 5 // everything before a position is on the disk
	TypeEnd        = 6 // the snapshot is complete
	typeOptional   = 128
	TypeMetadata   = 129 // the metadata of a part's object
	TypeBlockKind  = 130 // the kind of one block, where that may differ from its part's
)

// Kind says what the bytes of a page are.
type Kind uint8

// The kinds. Any other number is of a newer release.
const (
	KindCached  Kind = 1 // a copy of what the under-store has
	KindReplica Kind = 4 // the same, beside the copy of its owner
)

func (k Kind) known() bool { return k == KindCached || k == KindReplica }

// Flags of records.
const (
	FlagVisited = 1 << 0 // pages: was hit since the policy last looked
	FlagClean   = 1 << 0 // checkpoint: the store was closed
)

// FrameHeaderSize is the length of what precedes the payload of a frame.
const FrameHeaderSize = 8

// The lengths of the fixed parts of payloads.
const (
	partFixed     = 1 + 1 + 1 + 1 + 8 + 16 + 8 + 8 + 8 + 4 + 4
	pagesFixed    = 1 + 1 + 1 + 1 + 8 + 8 + 4 + 4 + 4 + 4
	dropFixed     = 1 + 3 + 8 + 4 + 4 + 4
	dropPartFixed = 1 + 3 + 8
	blockKindSize = 16
	metadataFixed = 1 + 3 + 8
	checkFixed    = 1 + 1 + 2 + 8 + 8 + 8
	endFixed      = 1 + 3 + 8

	maxPagesPerBlock = int(block.MaxBlockSize / block.PageSize)
	// maxPayload bounds a record's payload, in bytes.
	maxPayload = partFixed + block.MaxPathLength + block.MaxTagLength
)

var (
	errRecord = errors.New("malformed index record")
	errNewer  = errors.New("index record of a newer release")
)

// Record is any index record; Type says which fields hold.
type Record struct {
	Type  uint8
	Flags uint8
	Kind  Kind

	Serial uint64 // of the part within this directory: all but checkpoint and end

	// TypePart
	File      block.FileID
	MountID   uint64
	Length    int64
	BlockSize int64
	Path, Tag []byte // alias the decoded payload

	// TypePages and TypeDropPages: pages First.. of the block
	Block       uint32
	BlockLength uint32 // in bytes
	First       uint32
	Count       uint32
	CRCs        []uint32 // Count of them; TypePages only

	// TypeCheckpoint: all records before Offset of log segment Segment
	// are durable, and so are the pages that they tell of
	Segment uint64
	Offset  uint64
	UnixMS  uint64

	Metadata []byte `json:",omitempty"` // TypeMetadata; aliases the decoded payload

	Records uint64 // TypeEnd: how many came before
}

// AppendFrame appends r to b as a frame:
//
//	u32 n, length of the payload | u32 CRC32C of n and the payload | payload
//
// The payloads are specified in FORMAT.md.
func AppendFrame(b []byte, r *Record) []byte {
	le := binary.LittleEndian
	start := len(b)
	b = append(b, make([]byte, FrameHeaderSize)...)
	switch r.Type {
	case TypePart:
		b = append(b, r.Type, byte(r.Kind), 0, 0)
		b = le.AppendUint64(b, r.Serial)
		b = append(b, r.File[:]...)
		b = le.AppendUint64(b, r.MountID)
		b = le.AppendUint64(b, uint64(r.Length))
		b = le.AppendUint64(b, uint64(r.BlockSize))
		b = le.AppendUint32(b, uint32(len(r.Path)))
		b = le.AppendUint32(b, uint32(len(r.Tag)))
		b = append(append(b, r.Path...), r.Tag...)
	case TypePages:
		b = append(b, r.Type, byte(r.Kind), r.Flags, 0)
		b = le.AppendUint64(b, r.Serial)
		b = le.AppendUint64(b, 0)
		b = le.AppendUint32(b, r.Block)
		b = le.AppendUint32(b, r.BlockLength)
		b = le.AppendUint32(b, r.First)
		b = le.AppendUint32(b, uint32(len(r.CRCs)))
		for _, crc := range r.CRCs {
			b = le.AppendUint32(b, crc)
		}
	case TypeDropPages:
		b = append(b, r.Type, 0, 0, 0)
		b = le.AppendUint64(b, r.Serial)
		b = le.AppendUint32(b, r.Block)
		b = le.AppendUint32(b, r.First)
		b = le.AppendUint32(b, r.Count)
	case TypeDropPart:
		b = append(b, r.Type, 0, 0, 0)
		b = le.AppendUint64(b, r.Serial)
	case TypeBlockKind:
		b = append(b, r.Type, byte(r.Kind), 0, 0)
		b = le.AppendUint32(le.AppendUint64(b, r.Serial), r.Block)
	case TypeMetadata:
		b = append(b, r.Type, 0, 0, 0)
		b = append(le.AppendUint64(b, r.Serial), r.Metadata...)
	case TypeCheckpoint:
		b = append(b, r.Type, r.Flags, 0, 0)
		b = le.AppendUint64(b, r.Segment)
		b = le.AppendUint64(b, r.Offset)
		b = le.AppendUint64(b, r.UnixMS)
	case TypeEnd:
		b = append(b, r.Type, 0, 0, 0)
		b = le.AppendUint64(b, r.Records)
	}
	payload := b[start+FrameHeaderSize:]
	le.PutUint32(b[start:], uint32(len(payload)))
	le.PutUint32(b[start+4:], frameChecksum(b[start:start+4], payload))
	return b
}

func frameChecksum(length, payload []byte) uint32 {
	return block.UpdateChecksum(block.Checksum(length), payload)
}

// decodeRecord reads a frame's payload into r. It reuses r.CRCs, and r.Path
// and r.Tag alias payload. It allocates at most 4 bytes per 4 bytes of input.
func decodeRecord(payload []byte, r *Record) error {
	if len(payload) == 0 {
		return fmt.Errorf("%w: empty", errRecord)
	}
	*r = Record{Type: payload[0], CRCs: r.CRCs[:0]}
	var err error
	switch r.Type {
	case TypePart:
		err = r.decodePart(payload)
	case TypePages:
		err = r.decodePages(payload)
	case TypeDropPages, TypeDropPart, TypeCheckpoint, TypeEnd:
		err = r.decodeFixed(payload)
	case TypeBlockKind:
		if len(payload) != blockKindSize {
			return fmt.Errorf("%w: a block's kind of %d bytes", errRecord, len(payload))
		}
		r.Kind, r.Serial, r.Block = Kind(payload[1]), binary.LittleEndian.Uint64(payload[4:]), binary.LittleEndian.Uint32(payload[12:])
	case TypeMetadata:
		if len(payload) < metadataFixed {
			return fmt.Errorf("%w: metadata of %d bytes", errRecord, len(payload))
		}
		r.Serial, r.Metadata = binary.LittleEndian.Uint64(payload[4:]), payload[metadataFixed:]
	default:
		if r.Type < typeOptional {
			return fmt.Errorf("%w: type %d", errNewer, r.Type)
		}
	}
	return err
}

func (r *Record) decodePart(b []byte) error {
	if len(b) < partFixed {
		return fmt.Errorf("%w: part of %d bytes", errRecord, len(b))
	}
	le := binary.LittleEndian
	r.Kind = Kind(b[1])
	r.Serial = le.Uint64(b[4:])
	copy(r.File[:], b[12:28])
	r.MountID = le.Uint64(b[28:])
	r.Length = int64(le.Uint64(b[36:]))
	r.BlockSize = int64(le.Uint64(b[44:]))
	path, tag := uint64(le.Uint32(b[52:])), uint64(le.Uint32(b[56:]))
	if path > block.MaxPathLength || tag > block.MaxTagLength || uint64(len(b)) != partFixed+path+tag {
		return fmt.Errorf("%w: part of %d bytes with a path of %d and a tag of %d", errRecord, len(b), path, tag)
	}
	r.Path, r.Tag = b[partFixed:partFixed+path], b[partFixed+path:]
	if !r.Kind.known() || b[2] != 0 || b[3] != 0 {
		return fmt.Errorf("%w: part of kind %d", errNewer, r.Kind)
	}
	if err := (block.Geometry{Length: r.Length, BlockSize: r.BlockSize}).Validate(); err != nil {
		return fmt.Errorf("%w: %w", errRecord, err)
	}
	if r.File.IsZero() {
		return fmt.Errorf("%w: part without a file ID", errRecord)
	}
	return nil
}

func (r *Record) decodePages(b []byte) error {
	if len(b) < pagesFixed {
		return fmt.Errorf("%w: pages of %d bytes", errRecord, len(b))
	}
	le := binary.LittleEndian
	r.Kind, r.Flags = Kind(b[1]), b[2]
	r.Serial = le.Uint64(b[4:])
	r.Block, r.BlockLength = le.Uint32(b[20:]), le.Uint32(b[24:])
	r.First, r.Count = le.Uint32(b[28:]), le.Uint32(b[32:])
	if !r.pagesInBlock() || len(b) != pagesFixed+4*int(r.Count) || int64(r.BlockLength) > block.MaxBlockSize {
		return fmt.Errorf("%w: pages %d+%d in %d bytes", errRecord, r.First, r.Count, len(b))
	}
	if !r.Kind.known() || r.Flags&^FlagVisited != 0 || b[3] != 0 || le.Uint64(b[12:]) != 0 {
		return fmt.Errorf("%w: pages of kind %d, flags %#x", errNewer, r.Kind, r.Flags)
	}
	for b = b[pagesFixed:]; len(b) > 0; b = b[4:] {
		r.CRCs = append(r.CRCs, le.Uint32(b))
	}
	return nil
}

func (r *Record) decodeFixed(b []byte) error {
	want := map[uint8]int{
		TypeDropPages: dropFixed, TypeDropPart: dropPartFixed,
		TypeCheckpoint: checkFixed, TypeEnd: endFixed,
	}[r.Type]
	if len(b) != want {
		return fmt.Errorf("%w: type %d of %d bytes", errRecord, r.Type, len(b))
	}
	le := binary.LittleEndian
	r.Flags = b[1]
	if b[2] != 0 || b[3] != 0 || r.Flags != 0 && (r.Type != TypeCheckpoint || r.Flags != FlagClean) {
		return fmt.Errorf("%w: type %d with flags %#x", errNewer, r.Type, r.Flags)
	}
	switch r.Type {
	case TypeDropPages:
		r.Serial = le.Uint64(b[4:])
		r.Block, r.First, r.Count = le.Uint32(b[12:]), le.Uint32(b[16:]), le.Uint32(b[20:])
		if !r.pagesInBlock() {
			return fmt.Errorf("%w: drop of pages %d+%d", errRecord, r.First, r.Count)
		}
	case TypeDropPart:
		r.Serial = le.Uint64(b[4:])
	case TypeCheckpoint:
		r.Segment, r.Offset, r.UnixMS = le.Uint64(b[4:]), le.Uint64(b[12:]), le.Uint64(b[20:])
	case TypeEnd:
		r.Records = le.Uint64(b[4:])
	}
	return nil
}

func (r *Record) pagesInBlock() bool {
	return r.Count > 0 && uint64(r.First)+uint64(r.Count) <= uint64(maxPagesPerBlock)
}
