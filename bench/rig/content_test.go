package rig

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"testing"
)

// The hashes were printed by bench/dataset.py's content().
func TestContentIsThatOfTheDataset(t *testing.T) {
	for _, c := range []struct {
		key  string
		size int64
		hash string
	}{
		{"tiny/00001.txt", 1 << 10, "3985f4e7135fe4ec280270a9bf31f080712d2fdd19c3e219c5acbb9160ed27cc"},
		{"small/001/002.jpg", 100 << 10, "11a1963ba5523944bd244387778f7f5c4fb11d0d755be4a4f12ae433654058b5"},
		{"big/0.bin", 3<<20 + 12345, "1496a6962ddc4d491d56f64d62b9426b1fb02aec41b84807766d5a156f9a6891"},
	} {
		content := NewContent(c.key, c.size)
		whole := make([]byte, c.size)
		content.ReadAt(whole, 0)
		if sum := sha256.Sum256(whole); hex.EncodeToString(sum[:]) != c.hash {
			t.Errorf("content of %s is not that of dataset.py", c.key)
		}
		for _, off := range []int64{0, 1, 5, 1<<20 - 3, 1 << 20, 1<<20 + 4, 2<<20 + 9} {
			if off >= c.size {
				continue
			}
			piece := make([]byte, min(700_000, c.size-off))
			content.ReadAt(piece, off)
			if !bytes.Equal(piece, whole[off:off+int64(len(piece))]) {
				t.Errorf("%s: bytes at %d differ from those of a whole read", c.key, off)
			}
			piece[len(piece)-1] ^= 1
			if content.Check(piece, off, make([]byte, len(piece))) == nil {
				t.Errorf("%s: a flipped bit at %d was not noticed", c.key, off+int64(len(piece))-1)
			}
		}
	}
}
