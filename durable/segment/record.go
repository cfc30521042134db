package segment

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"millrace/block"
	"millrace/internal/errs"
)

const (
	magic  = "MILLSEG"
	format = 1

	// Start is the position of a segment's first record.
	Start = block.SegmentHeader
)

// Header returns what precedes the records of a segment.
func Header(id uint64) []byte {
	return binary.LittleEndian.AppendUint64(append([]byte(magic), format), id)
}

// checkFormat refuses a segment of a later release. It is asked only about a record that does not
// parse, so that damage to the header harms no record.
func checkFormat(f io.ReaderAt) error {
	header := make([]byte, Start)
	if _, err := f.ReadAt(header, 0); err != nil {
		return err
	}
	if string(header[:len(magic)]) == magic && header[len(magic)] > format {
		return errs.E(errs.Unsupported, "", "", fmt.Errorf("it has format %d, this release reads format %d", header[len(magic)], format)).
			WithHint("use the release that wrote it")
	}
	return nil
}

func checksum(id uint64, header, data []byte) uint32 {
	sum := block.Checksum(binary.LittleEndian.AppendUint64(make([]byte, 0, 8), id))
	return block.UpdateChecksum(block.UpdateChecksum(sum, header[4:block.RecordHeader]), data)
}

// recordHeader returns what precedes data at a position.
func recordHeader(id uint64, position int64, inode uint64, data []byte) []byte {
	le, h := binary.LittleEndian, make([]byte, block.RecordHeader)
	le.PutUint32(h[4:], uint32(len(data)))
	le.PutUint64(h[8:], uint64(position))
	le.PutUint64(h[16:], inode)
	le.PutUint32(h, checksum(id, h, data))
	return h
}

// parseRecord returns the data of the record that b begins with.
func parseRecord(id uint64, position int64, b []byte) ([]byte, error) {
	le := binary.LittleEndian
	if len(b) < block.RecordHeader || int64(le.Uint32(b[4:])) > int64(len(b)-block.RecordHeader) {
		return nil, errors.New("it is cut short")
	}
	data := b[block.RecordHeader:][:le.Uint32(b[4:])]
	if le.Uint32(b) != checksum(id, b, data) || le.Uint64(b[8:]) != uint64(position) {
		return nil, errors.New("its checksum does not match")
	}
	return data, nil
}

// CheckRecords verifies whole records that another worker has sent.
func CheckRecords(id uint64, position int64, records []byte) error {
	if _, _, err := scanRecords(id, position, position+int64(len(records)), records); err != nil {
		return errs.E(errs.Unavailable, "", "", fmt.Errorf("a record was damaged on its way: %w", err))
	}
	return nil
}

// scanRecords returns the length of the good records that b begins with and that begin before end,
// the length of their data, and what is wrong with the next one.
func scanRecords(id uint64, position, end int64, b []byte) (length int, data int64, _ error) {
	for position+int64(length) < end {
		p, err := parseRecord(id, position+int64(length), b[length:])
		if err != nil {
			return length, data, err
		}
		length, data = length+block.RecordHeader+len(p), data+int64(len(p))
	}
	return length, data, nil
}
