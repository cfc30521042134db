package copier

import (
	"bytes"
	"context"
	"crypto/md5"  //nolint:gosec // ETags are made of it
	"crypto/sha1" //nolint:gosec // objects may have it as their checksum
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"hash"
	"hash/crc32"
	"hash/crc64"
	"maps"
	"regexp"
	"strings"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/admit"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
)

// checksum is what all bytes of a source must add up to.
type checksum struct {
	name string
	hash hash.Hash
	want []byte
	// overruled, unless it is nil, reports whether bytes with this CRC32C are right although they do not match.
	overruled func(crc uint32) (bool, error)
}

const etagName = "MD5 of its ETag"

var md5Text = regexp.MustCompile(`^[0-9a-f]{32}$`)

func isMD5(tag string) bool { return md5Text.MatchString(tag) }

func md5Of(p []byte) []byte { return new(md5.Sum(p))[:] } //nolint:gosec // see the import

func newCRC32C() hash.Hash { return crc32.New(crc32.MakeTable(crc32.Castagnoli)) }

func crcUpdate(crc uint32, p []byte) uint32 {
	return crc32.Update(crc, crc32.MakeTable(crc32.Castagnoli), p)
}

func crcChecksum(name string, crc uint32) *checksum {
	return &checksum{name: name, hash: newCRC32C(), want: binary.BigEndian.AppendUint32(nil, crc)}
}

// checksumIn returns the cheapest checksum that an object has of all its bytes; nil if it has none.
func checksumIn(headers map[string]string) *checksum {
	const nvme = 0x9a6c9329ac4bc9b5
	for _, c := range []struct {
		name string
		hash func() hash.Hash
	}{
		{"crc32c", newCRC32C},
		{"crc32", func() hash.Hash { return crc32.NewIEEE() }},
		{"crc64nvme", func() hash.Hash { return crc64.New(crc64.MakeTable(nvme)) }},
		{"sha256", sha256.New},
		{"sha1", sha1.New},
	} {
		// That of an upload in parts may be made of the parts' checksums. It then ends in their number.
		want, err := base64.StdEncoding.DecodeString(headers[objmeta.ChecksumPrefix+c.name])
		if err == nil && len(want) > 0 && headers[objmeta.ChecksumPrefix+"type"] != "COMPOSITE" {
			return &checksum{name: strings.ToUpper(c.name) + " of its object", hash: c.hash(), want: want}
		}
	}
	return nil
}

// etagChecksum returns the source's ETag if that looks like an MD5; else nil. On some servers it is
// none, so the label of a copy overrules it.
func (f *file) etagChecksum(ctx context.Context, headers map[string]string) *checksum {
	if f.ignoreETag || !kindOf(f.from).MD5Tags || !isMD5(f.ticket.Tag) || hidesMD5(headers, f.from) {
		return nil
	}
	want, _ := hex.DecodeString(f.ticket.Tag)
	return &checksum{name: etagName, hash: md5.New(), want: want, overruled: func(crc uint32) (bool, error) { //nolint:gosec // see the import
		found, err := f.s.labelOf(ctx, f.ticket, false)
		// A label without a CRC is that of an upload in parts, whose ETag is never the MD5 of its bytes.
		right := err == nil && found.version != "" && (found.crc == nil || *found.crc == crc)
		if right {
			f.s.opaque.Store(f.ticket.MountID, true)
		}
		return right, err
	}}
}

// hidesMD5 reports whether an object is encrypted in a way that gives it another ETag.
func hidesMD5(headers map[string]string, m *api.UFSMount) bool {
	return strings.HasPrefix(headers["x-amz-server-side-encryption"], "aws:kms") || m.GetOptions()["sse_c_key_file"]+m.GetOptions()["sse_c_key_env"] != ""
}

// add takes the parts in order, with the CRC32C of all so far. With the last one it compares.
func (c *checksum) add(p *part, crc uint32, last bool) error {
	c.hash.Write(p.data)
	got := c.hash.Sum(nil)
	if !last || bytes.Equal(got, c.want) {
		return nil
	}
	hint := "the source is damaged: replace or remove it"
	if c.overruled != nil {
		if right, err := c.overruled(crc); right || err != nil {
			return err
		}
		hint += ", or use --ignore-etags if its server's ETags are no MD5 sums"
	}
	return errs.Errorf(errs.Corrupt, "the source's bytes do not match the %s: they add up to %x, not %x", c.name, got, c.want).WithHint(hint)
}

// confirm compares the version that was made with the parts that were sent.
func (f *file) confirm(ctx context.Context, made *block.Ticket, sent *parts) error {
	if len(sent.md5s) > 0 && !f.verify {
		if made.Tag == sent.etag() {
			return nil
		}
		// To read all that back would double the cost. The server has checked the CRC32C of each request.
		m, err := f.s.cfg.Origin.Describe(ctx, made, objmeta.Query{Age: time.Second})
		if err != nil || hidesMD5(maps.Collect(m.Headers()), f.to) {
			return err
		}
	}
	crc, err := f.s.crcOf(ctx, made, nil)
	if err != nil || crc == sent.crc {
		return err
	}
	return errs.Errorf(errs.Corrupt, "the target has other bytes than were sent: their CRC32C is %08x, not %08x", crc, sent.crc).
		WithHint("check the target's under-store")
}

// sameBytes reads both the source and a version of the target.
func (f *file) sameBytes(ctx context.Context, old *block.Ticket) (bool, error) {
	want, err := f.s.crcOf(ctx, f.ticket, f.pace)
	if err != nil {
		return false, err
	}
	got, err := f.s.crcOf(ctx, old, nil)
	return got == want, err
}

// crcOf reads a version. pace may be nil.
func (s *Service) crcOf(ctx context.Context, t *block.Ticket, pace *admit.Job) (crc uint32, err error) {
	for offset := int64(0); offset < t.Length && err == nil; offset += partSize {
		e := block.Extent{Offset: offset, Length: min(partSize, t.Length-offset)}
		if pace != nil {
			if err := pace.Pay(ctx, e.Length); err != nil {
				return 0, err
			}
		}
		err = s.stream(ctx, t, e, func(_ int64, data []byte) error {
			crc = crcUpdate(crc, data)
			return nil
		})
	}
	return crc, err
}
