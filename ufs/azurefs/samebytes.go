package azurefs

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
	"millrace/ufs/internal/objstore"
)

// An ETag also changes when metadata is set and when a block is appended, which leaves the old bytes in place.
// So the first response about a version is remembered, and compared with those that have another ETag.

const (
	// maxFingerprints bounds the versions that are remembered.
	maxFingerprints = 16 << 10
	// sampleSize is how much of each end of an append blob goes into its fingerprint.
	sampleSize = 4 << 10
)

type version struct{ key, tag string }

// fingerprint tells the bytes of a version from others. The zero value tells nothing.
type fingerprint struct {
	md5 string // of a block blob. A page blob keeps its MD5 when it is written

	// An append blob has no checksum, and keeps its creation time when it is made anew. Its samples tell that from appends.
	created string
	blocks  int
	samples [sha256.Size]byte
}

// fingerprintOf returns what a response to a GET tells of the first length bytes of its blob.
func (b *bucket) fingerprintOf(ctx context.Context, key string, h http.Header, length int64) (f fingerprint, err error) {
	switch h.Get("X-Ms-Blob-Type") {
	case "BlockBlob":
		f.md5 = h.Get("X-Ms-Blob-Content-Md5")
	case "AppendBlob":
		f.created = h.Get("X-Ms-Creation-Time")
		f.blocks, _ = strconv.Atoi(h.Get("X-Ms-Blob-Committed-Block-Count")) // without it, the blob cannot have grown
		f.samples, err = b.sample(ctx, key, length)
	}
	return f, err
}

// sample returns a hash of both ends of the first length bytes of a blob.
func (b *bucket) sample(ctx context.Context, key string, length int64) (sum [sha256.Size]byte, _ error) {
	hash, n := sha256.New(), min(length, sampleSize)
	for _, offset := range slices.Compact([]int64{0, length - n}) {
		response, err := b.download(ctx, key, block.Extent{Offset: offset, Length: n})
		if err != nil {
			return sum, err
		}
		_, err = io.Copy(hash, io.LimitReader(response.Body, n))
		if err = errors.Join(err, response.Body.Close()); err != nil {
			return sum, errs.Errorf(errs.Unavailable, "read an end of the append blob: %w", err)
		}
	}
	return [sha256.Size]byte(hash.Sum(nil)), nil
}

// sameBytes returns the version that a response is of, if that begins with the bytes of obj; otherwise obj.
func (b *bucket) sameBytes(ctx context.Context, key string, obj ufs.Object, e block.Extent, h http.Header) (ufs.Object, error) {
	id := version{key, obj.Tag}
	old, known := b.fingerprints.Get(id)
	tag, _ := objstore.StrongTag(h.Get("ETag"))
	if tag == obj.Tag {
		if !known && e.Length < obj.Length { // otherwise nothing is left to read
			f, err := b.fingerprintOf(ctx, key, h, obj.Length)
			if err != nil {
				return obj, err
			}
			b.fingerprints.Add(id, f)
		}
		return obj, nil
	}
	_, total, _ := strings.Cut(h.Get("Content-Range"), "/")
	length, _ := strconv.ParseInt(total, 10, 64) // 0 is too short
	if old == (fingerprint{}) || length < obj.Length {
		return obj, nil
	}
	now, err := b.fingerprintOf(ctx, key, h, obj.Length)
	grown := now.blocks > old.blocks
	if now.blocks = min(now.blocks, old.blocks); err == nil && now == old && grown == (length > obj.Length) {
		obj.Tag, obj.Length = tag, length
	}
	return obj, err
}
