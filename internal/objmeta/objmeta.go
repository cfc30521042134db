// Package objmeta is the metadata of one version of an object: the response headers that describe
// it, such as Content-Type and x-amz-meta-*, with the Last-Modified that they belong to.
//
// Workers hold one for each cached object, so it is kept encoded, in memory as on the disk and on
// the wire: a byte of flags, Last-Modified in Unix seconds as a varint, and then names and values
// in turn, sorted by name. Each of these texts is a uvarint n. Below 64, n is the index of one of
// the common texts; otherwise n-64 bytes follow.
//
// Invariants:
//   - The list of common texts only grows. An encoding that names an unknown one is not valid.
//   - Header names are in lower case.
package objmeta

import (
	"encoding/binary"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"
)

// MaxSize bounds an encoding, in bytes. S3 allows an object 8 KiB of headers.
const MaxSize = 32 << 10

// Metadata is an encoding. The empty one is that of a file in a store without metadata.
type Metadata string

// Flags say how far a Metadata can be relied on.
type Flags uint8

const (
	// HasChecksums says that checksums were asked for, so that the object has no others.
	HasChecksums Flags = 1 << iota
	// Unsettled says that it was read in the second of Last-Modified. It may have changed since
	// without a new one.
	Unsettled
)

// ChecksumPrefix begins the names of the headers that HasChecksums is about.
const ChecksumPrefix = "x-amz-checksum-"

// firstLiteral is the number that stands for a text of no bytes.
const firstLiteral = 64

var common = [...]string{ //nolint:gochecknoglobals // a constant of the format
	"content-type", "content-encoding", "content-language", "content-disposition", "cache-control", "expires",
	"x-amz-storage-class", "x-amz-version-id", "x-amz-server-side-encryption", "x-amz-server-side-encryption-aws-kms-key-id",
	"x-amz-checksum-type", "x-amz-checksum-crc32", "x-amz-checksum-crc32c", "x-amz-checksum-crc64nvme", "x-amz-checksum-sha256",
	"x-amz-meta-mtime", "AES256", "aws:kms", "FULL_OBJECT", "COMPOSITE", "gzip", "null",
	"binary/octet-stream", "application/octet-stream", "application/json", "image/jpeg", "image/png", "text/plain",
}

// IsProperty reports whether a header is stored with an object, and returned with it.
func IsProperty(name string) bool {
	switch name {
	case "content-type", "content-encoding", "content-language", "content-disposition", "cache-control", "expires",
		"x-amz-storage-class", "x-amz-website-redirect-location", "x-amz-server-side-encryption",
		"x-amz-server-side-encryption-aws-kms-key-id", "x-amz-server-side-encryption-bucket-key-enabled":
		return true
	default:
		return strings.HasPrefix(name, "x-amz-meta-")
	}
}

// IsPortable reports whether a header goes with an object into another under-store, which has its own encryption
// and storage classes.
func IsPortable(name string) bool {
	return IsProperty(name) && name != "x-amz-storage-class" && name != "x-amz-meta-millrace-draft" && !strings.HasPrefix(name, "x-amz-server-side-encryption")
}

// New encodes the headers of a version.
func New(headers map[string]string, modified time.Time, flags Flags) Metadata {
	b := binary.AppendVarint(append(make([]byte, 0, 128), byte(flags)), modified.Unix())
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		b = appendText(appendText(b, name), headers[name])
	}
	return Metadata(b)
}

func appendText(b []byte, text string) []byte {
	if i := slices.Index(common[:], text); i >= 0 {
		return append(b, byte(i))
	}
	return append(binary.AppendUvarint(b, uint64(len(text))+firstLiteral), text...)
}

// Is reports whether m has a flag.
func (m Metadata) Is(f Flags) bool { return m != "" && Flags(m[0])&f != 0 }

// Modified returns Last-Modified in Unix seconds.
func (m Metadata) Modified() int64 {
	modified, _, _ := m.split()
	return modified
}

func (m Metadata) split() (modified int64, texts string, ok bool) {
	if m == "" {
		return 0, "", true
	}
	modified, n := binary.Varint([]byte(m[1:min(len(m), 1+binary.MaxVarintLen64)]))
	if n <= 0 {
		return 0, "", false
	}
	return modified, string(m[1+n:]), true
}

// Headers yields the names and values.
func (m Metadata) Headers() iter.Seq2[string, string] {
	return func(yield func(name, value string) bool) { m.each(yield) }
}

// Valid reports whether m can be decoded.
func (m Metadata) Valid() bool {
	return len(m) <= MaxSize && m.each(func(string, string) bool { return true })
}

// each reports whether it has decoded all of m.
func (m Metadata) each(yield func(name, value string) bool) bool {
	_, rest, ok := m.split()
	for ok && rest != "" {
		var name, value string
		if name, rest, ok = cutText(rest); ok {
			value, rest, ok = cutText(rest)
		}
		ok = ok && yield(name, value)
	}
	return ok
}

func cutText(s string) (text, rest string, ok bool) {
	v, n := binary.Uvarint([]byte(s[:min(len(s), binary.MaxVarintLen64)]))
	switch {
	case n > 0 && v < uint64(len(common)):
		return common[v], s[n:], true
	case n <= 0 || v < firstLiteral || v-firstLiteral > uint64(len(s)-n):
		return "", "", false
	}
	end := n + int(v-firstLiteral)
	return s[n:end], s[end:], true
}

// Query says which metadata a reader can use.
type Query struct {
	// Modified is the time of the reader's entry of the file, in Unix seconds.
	Modified int64
	// Age is how long ago the reader asked for that entry. Metadata that is unsettled, or of
	// another time, must be newer.
	Age time.Duration
	// Checksums wants HasChecksums.
	Checksums bool
}

// Accepts reports whether m answers the query. read is how long ago it was asked for.
func (q Query) Accepts(m Metadata, read time.Duration) bool {
	return m != "" && (m.Is(HasChecksums) || !q.Checksums) && (read <= q.Age || m.Modified() == q.Modified && !m.Is(Unsettled))
}
