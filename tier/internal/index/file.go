package index

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strconv"
	"strings"

	"millrace/block"
	"millrace/internal/errs"
)

// Names and headers of index files.
const (
	segmentPrefix  = "log-"
	snapshotPrefix = "snapshot-"

	HeaderSize    = 64
	FormatVersion = 1

	SegmentMagic  = "MILLLOG\n"
	SnapshotMagic = "MILLSNP\n"
)

// Header stands at the start of each index file:
//
//	8 bytes magic | u32 format version | u32 CRC32C of the header with this
//	field 0 | u64 sequence | 16 bytes boot ID | 24 bytes 0
type Header struct {
	Magic string
	Seq   uint64
	Boot  [16]byte
}

// Encode returns the header's bytes.
func (h Header) Encode() []byte {
	b := make([]byte, HeaderSize)
	copy(b, h.Magic)
	binary.LittleEndian.PutUint32(b[8:], FormatVersion)
	binary.LittleEndian.PutUint64(b[16:], h.Seq)
	copy(b[24:40], h.Boot[:])
	binary.LittleEndian.PutUint32(b[12:], block.Checksum(b))
	return b
}

func decodeHeader(b []byte, magic string) (Header, error) {
	if len(b) < HeaderSize || string(b[:8]) != magic {
		return Header{}, fmt.Errorf("%w: not an index file", errRecord)
	}
	c := append([]byte(nil), b[:HeaderSize]...)
	sum := binary.LittleEndian.Uint32(c[12:])
	copy(c[12:16], []byte{0, 0, 0, 0})
	if block.Checksum(c) != sum {
		return Header{}, fmt.Errorf("%w: header checksum", errRecord)
	}
	if v := binary.LittleEndian.Uint32(c[8:]); v != FormatVersion {
		return Header{}, fmt.Errorf("%w: format %d, this release knows %d", errNewer, v, FormatVersion)
	}
	h := Header{Magic: magic, Seq: binary.LittleEndian.Uint64(c[16:])}
	copy(h.Boot[:], c[24:40])
	return h, nil
}

// SegmentName returns the path of a log segment.
func SegmentName(dir string, seq uint64) string {
	return filepath.Join(dir, fmt.Sprintf("%s%016x", segmentPrefix, seq))
}

// SnapshotName returns the path of a snapshot.
func SnapshotName(dir string, seq uint64) string {
	return filepath.Join(dir, fmt.Sprintf("%s%016x", snapshotPrefix, seq))
}

// ParseName returns the sequence and the magic of an index file; "" for any other name.
func ParseName(name string) (seq uint64, magic string) {
	magic = SegmentMagic
	digits, ok := strings.CutPrefix(name, segmentPrefix)
	if !ok {
		magic = SnapshotMagic
		digits, ok = strings.CutPrefix(name, snapshotPrefix)
	}
	seq, err := strconv.ParseUint(digits, 16, 64)
	if !ok || len(digits) != 16 || err != nil {
		return 0, ""
	}
	return seq, magic
}

// ReadBoot returns the boot in which a segment was written; zero if its header is damaged,
// which ReadRecords finds again.
func ReadBoot(f io.ReaderAt) (boot [16]byte, err error) {
	head := make([]byte, HeaderSize)
	if n, err := f.ReadAt(head, 0); n < HeaderSize {
		return boot, ignoreEOF(err)
	}
	h, err := decodeHeader(head, SegmentMagic)
	if errors.Is(err, errNewer) {
		return boot, errs.E(errs.Invalid, "", "", err)
	}
	return h.Boot, nil
}

// ReadRecords reads the header and the records of an index file and calls
// apply with each record and the offset behind it, in order. It stops without
// an error at the end, at the zeros of space that was never written, and at
// the first frame that is not whole or does not match its checksum: valid is
// the offset up to which the file is good, and torn says that bytes follow
// it. An error is one of the disk, of a newer release, or of apply. The
// record is reused. Memory is bounded by the largest frame.
func ReadRecords(f io.ReaderAt, magic string, apply func(r *Record, end int64) error) (valid int64, torn bool, err error) {
	src := bufio.NewReaderSize(io.NewSectionReader(f, 0, 1<<62), 1<<20)
	head := make([]byte, HeaderSize)
	if _, err := io.ReadFull(src, head); err != nil {
		return 0, true, ignoreEOF(err)
	}
	if _, err = decodeHeader(head, magic); err != nil {
		if errors.Is(err, errNewer) {
			return 0, true, errs.E(errs.Invalid, "", "", err)
		}
		return 0, true, nil
	}
	valid = HeaderSize
	var r Record
	var payload []byte
	for {
		payload, torn, err = readFrame(src, payload)
		if err != nil || payload == nil {
			return valid, torn, err
		}
		if err := decodeRecord(payload, &r); err != nil {
			if errors.Is(err, errNewer) {
				return valid, true, errs.E(errs.Invalid, "", "", err)
			}
			return valid, true, nil
		}
		valid += int64(FrameHeaderSize + len(payload))
		if err := apply(&r, valid); err != nil {
			return valid, false, err
		}
	}
}

// readFrame returns the next frame's payload, or nil at the end of the good
// part of the file. It reuses buf.
func readFrame(src io.Reader, buf []byte) (payload []byte, torn bool, err error) {
	var head [FrameHeaderSize]byte
	if n, err := io.ReadFull(src, head[:]); err != nil {
		return nil, n > 0, ignoreEOF(err)
	}
	n := binary.LittleEndian.Uint32(head[:])
	if n == 0 {
		return nil, head != [FrameHeaderSize]byte{}, nil
	}
	if n > uint32(maxPayload) {
		return nil, true, nil
	}
	if cap(buf) < int(n) {
		buf = make([]byte, max(int(n), 4<<10))
	}
	buf = buf[:n]
	if _, err := io.ReadFull(src, buf); err != nil {
		return nil, true, ignoreEOF(err)
	}
	if frameChecksum(head[:4], buf) != binary.LittleEndian.Uint32(head[4:]) {
		return nil, true, nil
	}
	return buf, false, nil
}

func ignoreEOF(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
}
