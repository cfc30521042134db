package wal

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"

	"millrace/cachemaster/internal/damage"
	"millrace/internal/vfs"
)

// The file is a sequence of records. Each fills whole pages, so that no write touches an earlier one.
// Every sector, also one that is unused, has a checksum and names its record. Numbers are little-endian.
//
//	0   CRC-32 (IEEE) of the rest of the sector, begun with the sector's number
//	4   generation (8)
//	12  the record's first sector, its length in bytes, and its CRC-32 (4 each)
//	24  the next 488 bytes of the record, or zeros
//
// So a torn write leaves intact sectors of something else in a record, and damage leaves broken ones.
const (
	sectorBytes  = 512
	headerBytes  = 24
	payloadBytes = sectorBytes - headerBytes
	pageSectors  = 8
	fileSectors  = 2048
)

// header names a record.
type header struct {
	generation         uint64
	first, length, sum uint32
}

// sectorsFor returns how many a record of a length fills.
func sectorsFor(length int) int { return (length/(pageSectors*payloadBytes) + 1) * pageSectors }

// encode returns so many sectors of a record.
func (h header) encode(record []byte, sectors int) []byte {
	b := make([]byte, sectors*sectorBytes)
	for i := range sectors {
		sector := b[i*sectorBytes:][:sectorBytes]
		binary.LittleEndian.PutUint64(sector[4:], h.generation)
		binary.LittleEndian.PutUint32(sector[12:], h.first)
		binary.LittleEndian.PutUint32(sector[16:], h.length)
		binary.LittleEndian.PutUint32(sector[20:], h.sum)
		record = record[copy(sector[headerBytes:], record):]
		binary.LittleEndian.PutUint32(sector, crc32.Update(h.first+uint32(i), crc32.IEEETable, sector[4:]))
	}
	return b
}

// writeRecord writes and syncs one, from the sector first on.
func writeRecord(f vfs.File, generation uint64, first int, record []byte) error {
	h := header{generation: generation, first: uint32(first), length: uint32(len(record)), sum: crc32.ChecksumIEEE(record)}
	if _, err := f.WriteAt(h.encode(record, sectorsFor(len(record))), int64(first)*sectorBytes); err != nil {
		return err
	}
	return vfs.SyncData(f)
}

// createFile writes all of a file. Appends then need no space, and their syncs no commit of the file system's journal.
func createFile(fsys vfs.FS, path string) (vfs.File, error) {
	f, err := fsys.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if _, err = f.WriteAt(header{}.encode(nil, fileSectors), 0); err == nil {
		// The kernel may cache what was written at once in large pages, which make small writes slow.
		err = errors.Join(f.Sync(), fsys.SyncDir(filepath.Dir(path)), vfs.Forget(f, 0, 0))
	}
	if err != nil {
		return nil, errors.Join(err, f.Close(), fsys.Remove(path))
	}
	return f, nil
}

// readRecords returns those of a generation as they are on the disk, and the sector behind the last one.
func readRecords(f vfs.File, path string, generation uint64) (records [][]byte, end int, err error) {
	_ = f.Sync()                     // may tell once of an earlier write that was lost, which is not read either
	if err := f.Sync(); err != nil { // a process may have ended before its own
		return nil, 0, err
	}
	all := make(image, fileSectors*sectorBytes)
	if _, err := vfs.ReadDisk(f, all, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, 0, err
	}
	for generation > 0 && end < fileSectors {
		record, ok := all.record(generation, end)
		if !ok {
			return nil, 0, damage.Errorf(path, "the record at byte %d does not match its checksum", end*sectorBytes)
		} else if record == nil {
			break
		}
		records, end = append(records, record), end+sectorsFor(len(record))
	}
	for i := range fileSectors {
		switch h, ok := all.header(i); {
		case ok && h.generation > generation:
			return nil, 0, damage.Errorf(path, "it has generation %d, and the rest of the Raft log has %d", h.generation, generation)
		case ok && h.generation == generation && int(h.first) > end:
			return nil, 0, damage.Errorf(path, "the record at byte %d is missing", end*sectorBytes)
		}
	}
	return records, end, vfs.Forget(f, 0, 0)
}

// image is the content of a file.
type image []byte

func (m image) sector(i int) []byte { return m[i*sectorBytes:][:sectorBytes] }

// header returns that of a sector, and whether the sector is intact.
func (m image) header(i int) (header, bool) {
	sector := m.sector(i)
	return header{
		generation: binary.LittleEndian.Uint64(sector[4:]), first: binary.LittleEndian.Uint32(sector[12:]),
		length: binary.LittleEndian.Uint32(sector[16:]), sum: binary.LittleEndian.Uint32(sector[20:]),
	}, binary.LittleEndian.Uint32(sector) == crc32.Update(uint32(i), crc32.IEEETable, sector[4:])
}

// record returns the one that begins at a sector, or nil if none was written there whole. It is not ok if there may
// have been one.
func (m image) record(generation uint64, first int) (record []byte, ok bool) {
	var own header
	for i := first; i < first+pageSectors && !ok; i++ {
		own, ok = m.header(i)
	}
	if !ok || own.generation != generation || int(own.first) != first {
		return nil, ok
	}
	end := first + sectorsFor(int(own.length))
	if end > fileSectors {
		return nil, false
	}
	for i := first; i < end; i++ {
		h, intact := m.header(i)
		if intact && h != own {
			return nil, true
		}
		record, ok = append(record, m.sector(i)[headerBytes:]...), ok && intact
	}
	record = record[:own.length]
	return record, ok && crc32.ChecksumIEEE(record) == own.sum
}
