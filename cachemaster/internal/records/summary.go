package records

import (
	"bytes"
	"encoding/binary"

	"github.com/zeebo/xxh3"
)

// Summaries is the bucket that has the summary of each table, by its name. It is no table.
const Summaries = "summaries"

// summary is what is known of a table as a whole. The zero value is that of an empty one.
type summary struct {
	digest, sequence uint64
	// last is the link to the last record that has a checksum.
	last link
	// Either all records have checksums, or those up to a key.
	all  bool
	upTo []byte
}

const summaryBytes = 8 + 8 + 8 + 2 + 1 // without upTo

// covers reports whether the record of a key has a checksum.
func (s *summary) covers(key []byte) bool {
	return s.all || len(s.upTo) > 0 && bytes.Compare(key, s.upTo) <= 0
}

func (s *summary) encode(table string) []byte {
	b := make([]byte, summaryBytes, summaryBytes+len(s.upTo))
	binary.BigEndian.PutUint64(b[8:], s.digest)
	binary.BigEndian.PutUint64(b[16:], s.sequence)
	binary.BigEndian.PutUint16(b[24:], uint16(s.last))
	if s.all {
		b[26] = 1
	}
	b = append(b, s.upTo...)
	binary.BigEndian.PutUint64(b, xxh3.HashSeed(b[8:], xxh3.HashString(table)))
	return b
}

func decodeSummary(table string, b []byte) (_ summary, ok bool) {
	if len(b) < summaryBytes || binary.BigEndian.Uint64(b) != xxh3.HashSeed(b[8:], xxh3.HashString(table)) {
		return summary{}, false
	}
	return summary{
		digest: binary.BigEndian.Uint64(b[8:]), sequence: binary.BigEndian.Uint64(b[16:]),
		last: link(binary.BigEndian.Uint16(b[24:])), all: b[26] == 1, upTo: b[summaryBytes:],
	}, true
}
