package s3

import (
	"crypto/md5"  //nolint:gosec // the protocol's checksum
	"crypto/sha1" //nolint:gosec // the same
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/binary"
	"hash"
	"hash/crc32"
	"hash/crc64"
	"net/http"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/zeebo/xxh3"
)

// checksum is an algorithm, by the name that S3 has for it.
type checksum string

const (
	sumCRC32  checksum = "CRC32"
	sumCRC32C checksum = "CRC32C"
	sumCRC64  checksum = "CRC64NVME"
	sumMD5    checksum = "MD5"
	sumSHA256 checksum = "SHA256"
)

// The types of an object's checksum: that of its bytes, or that of its parts' checksums.
const (
	fullObject = "FULL_OBJECT"
	composite  = "COMPOSITE"
)

const (
	checksumPrefix  = "X-Amz-Checksum-"
	headerAlgorithm = checksumPrefix + "Algorithm"
	headerSumType   = checksumPrefix + "Type"
)

// parseChecksum reads the name of an algorithm, which may be empty.
func parseChecksum(name string) (checksum, error) {
	a := checksum(strings.ToUpper(name))
	if a != "" && a.hash() == nil {
		return "", invalid(codeInvalidRequest, "The checksum algorithm "+headerText(name)+" is not supported. "+
			"Use CRC32, CRC32C, CRC64NVME, MD5, SHA1, SHA256, SHA512, XXHASH64, XXHASH3 or XXHASH128.")
	}
	return a, nil
}

// hash returns a new hash; nil if the algorithm is unknown.
func (a checksum) hash() hash.Hash {
	switch a {
	case sumCRC32, sumCRC32C:
		return crc32.New(crc32.MakeTable(uint32(a.polynomial())))
	case sumCRC64:
		return crc64.New(crc64.MakeTable(a.polynomial()))
	case sumMD5:
		return md5.New() //nolint:gosec // see the import
	case "SHA1":
		return sha1.New() //nolint:gosec // see the import
	case sumSHA256:
		return sha256.New()
	case "SHA512":
		return sha512.New()
	case "XXHASH64":
		return xxhash.New()
	case "XXHASH3":
		return xxh3.New()
	case "XXHASH128":
		return xxh3.New128()
	default:
		return nil
	}
}

// polynomial returns that of a CRC, with its bits reversed; 0 for other algorithms.
func (a checksum) polynomial() uint64 {
	switch a {
	case sumCRC32:
		return crc32.IEEE
	case sumCRC32C:
		return crc32.Castagnoli
	case sumCRC64:
		return 0x9a6c9329ac4bc9b5
	default:
		return 0
	}
}

func (a checksum) header() string  { return strings.ToLower(checksumPrefix + string(a)) }
func (a checksum) element() string { return "Checksum" + string(a) }

// decode reads a value in base64, and reports whether it can be one of this algorithm.
func (a checksum) decode(text string) ([]byte, bool) {
	b, err := base64.StdEncoding.DecodeString(text)
	return b, err == nil && len(b) == a.hash().Size()
}

func (a checksum) mismatch() error {
	return invalid("BadDigest", "The "+string(a)+" you specified did not match the calculated checksum.")
}

// sumValue is a checksum of some bytes. The zero value is none.
type sumValue struct {
	algorithm checksum
	text      string // in base64
}

// detail returns the checksum as an element of a document.
func (v sumValue) detail() detail { return detail{v.algorithm.element(), v.text} }

// headers returns the checksum as the one header of a request, or as none.
func (v sumValue) headers() map[string]string {
	if v.algorithm == "" {
		return nil
	}
	return map[string]string{v.algorithm.header(): v.text}
}

// sumIn returns the checksum that headers have, if any.
func sumIn(h http.Header) (v sumValue, err error) {
	for name, values := range h {
		name, ok := strings.CutPrefix(name, checksumPrefix)
		if !ok || name == "Algorithm" || name == "Type" || name == "Mode" {
			continue
		}
		if v.algorithm != "" || len(values) > 1 {
			return v, severalChecksums()
		}
		if v.algorithm, err = parseChecksum(name); err != nil {
			return v, err
		}
		v.text = values[0]
	}
	return v, nil
}

func severalChecksums() error {
	return invalid(codeInvalidRequest, "Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.")
}

// joinCRC returns the CRC of two runs of bytes from their own CRCs and the length of the second.
// That is first * x^(8*length) + second, modulo the polynomial.
func (a checksum) joinCRC(first, second []byte, length int64) []byte {
	poly, one := a.polynomial(), uint64(1)<<(8*len(second)-1)
	times := func(x, y uint64) (product uint64) {
		for bit := one; bit != 0; bit >>= 1 {
			if x&bit != 0 {
				product ^= y
			}
			y = y>>1 ^ (y&1)*poly
		}
		return product
	}
	number := func(b []byte) (n uint64) {
		for _, c := range b {
			n = n<<8 | uint64(c)
		}
		return n
	}
	crc := number(first)
	for power := one >> 8; length > 0; length, power = length>>1, times(power, power) {
		if length&1 != 0 {
			crc = times(crc, power)
		}
	}
	return binary.BigEndian.AppendUint64(nil, crc^number(second))[8-len(second):]
}
