package objstore

import (
	"testing"

	"millrace/block"
	"millrace/ufs"
)

// FuzzContentRange takes only the one header that says what was asked for.
func FuzzContentRange(f *testing.F) {
	for _, h := range []string{"bytes 100-299/1000", "bytes 100-299/*", "bytes */1000", "", "bytes 100-299/01000", "bytes  100-299/1000", "bytes bytes 100-299/1000", "/0"} {
		f.Add(h)
	}
	f.Fuzz(func(t *testing.T, header string) {
		err := checkContentRange(header, ufs.Object{Length: 1000}, block.Extent{Offset: 100, Length: 200})
		if (err == nil) != (header == "bytes 100-299/1000") {
			t.Errorf("%q: %v", header, err)
		}
	})
}
