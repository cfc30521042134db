package webhdfs

import (
	"cmp"
	"context"
	"crypto/md5" //nolint:gosec // the protocol's
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash"
	"io"
	"slices"

	"millrace/block"
	"millrace/client"
)

const bytesPerCRC = 512

// checksum answers GETFILECHECKSUM with what an HDFS with default settings has for the same bytes, so
// that DistCp can compare them. It reads the whole file.
func (r reader) checksum(ctx context.Context, c *call) error {
	return r.withFile(ctx, c, func(f *client.File) error {
		if !c.redirected() {
			return r.redirect(ctx, c, f, block.Extent{Length: f.Size()})
		}
		buf := r.http.Buffer()
		defer r.http.Reuse(buf)
		var sum fileChecksum
		err := c.keepAlive(func() error {
			for off := int64(0); off < f.Size(); off += int64(len(*buf)) {
				p := (*buf)[:min(f.Size()-off, int64(len(*buf)))]
				if n, err := f.ReadAtContext(ctx, p, off); n < len(p) {
					return cmp.Or(err, io.ErrUnexpectedEOF)
				}
				sum.add(off, p)
			}
			return nil
		})
		if err != nil {
			return err
		}
		return c.reply("FileChecksum", sum.document())
	})
}

// fileChecksum is the MD5 of the MD5s of each block's CRCs.
type fileChecksum struct {
	ended []byte    // the MD5s of blocks
	block hash.Hash // nil before the first byte
}

// add takes the next bytes, which begin with those of a CRC and lie in one block.
func (s *fileChecksum) add(off int64, p []byte) {
	if off%blockSize == 0 {
		s.ended, s.block = s.blocks(), md5.New() //nolint:gosec // as above
	}
	crcs := make([]byte, 0, (len(p)/bytesPerCRC+1)*4)
	for chunk := range slices.Chunk(p, bytesPerCRC) {
		crcs = binary.BigEndian.AppendUint32(crcs, block.Checksum(chunk))
	}
	s.block.Write(crcs)
}

func (s *fileChecksum) blocks() []byte {
	if s.block == nil {
		return nil
	}
	return s.block.Sum(s.ended)
}

func (s *fileChecksum) document() object {
	blocks, space := s.blocks(), 32
	for space < len(blocks) { // HDFS digests all of a buffer that doubles
		space *= 2
	}
	digest := md5.Sum(append(blocks, make([]byte, space-len(blocks))...)) //nolint:gosec // as above
	perCRC, perBlock, algorithm := uint32(bytesPerCRC), uint64(0), "CRC32C"
	switch {
	case len(blocks) == 0:
		perCRC, algorithm = 0, "CRC32"
	case len(blocks) > md5.Size:
		perBlock = blockSize / bytesPerCRC
	}
	b := append(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, perCRC), perBlock), digest[:]...)
	return object{"algorithm": fmt.Sprintf("MD5-of-%dMD5-of-%d%s", perBlock, perCRC, algorithm), "bytes": hex.EncodeToString(b), "length": len(b)}
}
