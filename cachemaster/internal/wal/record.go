package wal

import (
	"encoding/binary"
	"time"

	"github.com/hashicorp/raft"
)

// A record has the entries of one append. Each begins with little-endian numbers, which its data
// and its extensions follow.
//
//	0   index, term, and when it was appended, in nanoseconds since 1970 or 0 (8 each)
//	24  the lengths of the data and of the extensions (4 each)
//	32  type (1)
const entryBytes = 33

func recordLength(entries []*raft.Log) (n int) {
	for _, e := range entries {
		n += entryBytes + len(e.Data) + len(e.Extensions)
	}
	return n
}

func encodeEntries(entries []*raft.Log) []byte {
	b := make([]byte, 0, recordLength(entries))
	for _, e := range entries {
		var appended int64
		if !e.AppendedAt.IsZero() {
			appended = e.AppendedAt.UnixNano()
		}
		b = binary.LittleEndian.AppendUint64(b, e.Index)
		b = binary.LittleEndian.AppendUint64(b, e.Term)
		b = binary.LittleEndian.AppendUint64(b, uint64(appended))
		b = binary.LittleEndian.AppendUint32(b, uint32(len(e.Data)))
		b = binary.LittleEndian.AppendUint32(b, uint32(len(e.Extensions)))
		b = append(append(append(b, byte(e.Type)), e.Data...), e.Extensions...)
	}
	return b
}

// appendEntries appends those of a record, which keep pointing into it. It is not ok if the record is malformed.
func appendEntries(entries []*raft.Log, b []byte) (_ []*raft.Log, ok bool) {
	for len(b) >= entryBytes {
		data := entryBytes + int(binary.LittleEndian.Uint32(b[24:]))
		end := data + int(binary.LittleEndian.Uint32(b[28:]))
		if end > len(b) {
			break
		}
		e := &raft.Log{
			Index: binary.LittleEndian.Uint64(b), Term: binary.LittleEndian.Uint64(b[8:]), Type: raft.LogType(b[32]),
			Data: b[entryBytes:data:data], Extensions: b[data:end:end],
		}
		if appended := int64(binary.LittleEndian.Uint64(b[16:])); appended != 0 {
			e.AppendedAt = time.Unix(0, appended)
		}
		entries, b = append(entries, e), b[end:]
	}
	return entries, len(b) == 0
}
