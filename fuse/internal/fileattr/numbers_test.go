package fileattr

import (
	"testing"
	"time"

	"millrace/client"
)

func TestInodeNumbersInUseAreKept(t *testing.T) {
	var m InodeNumbers
	m.Set(2, 20)
	m.Set(3, 30)
	for i := range uint64(2 * numbersKept) {
		if m.Set(100+i, i); i%1000 == 0 && m.Of(2) != 20 {
			t.Fatalf("a number in use is lost after %d others", i)
		}
	}
	if m.Of(3) != 3 {
		t.Error("a number is kept for ever")
	}
}

func TestInode(t *testing.T) {
	// Vectors: st_ino is the xxHash64 of the path, on every host and for ever; of a file
	// it is that xor the sum of the xxHash64 of its tag and its size.
	for want, e := range map[uint64]client.Entry{
		851085478269189764:  {Path: "/a", Dir: true},
		8382964487293904181: {Path: "/a", Tag: "v1", Size: 5},
		8382964487293904182: {Path: "/a", Tag: "v1", Size: 6, MountID: 7, MTime: time.Now()},
	} {
		if got := DerivedNumber(&e); got != want {
			t.Errorf("inode(%+v) = %d, want %d", e, got, want)
		}
	}
}
