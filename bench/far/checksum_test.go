package main

import (
	"bytes"
	"testing"

	"millrace/bench/rig"
)

func TestWrongBytesAreFound(t *testing.T) {
	o := rig.Object{Key: "key", Size: readSize + 100}
	data := make([]byte, o.Size)
	rig.NewContent(o.Key, o.Size).ReadAt(data, 0)
	check := func(data []byte) error {
		e, err := readExtent(o, bytes.NewReader(data), make([]byte, readSize))
		if err != nil {
			return err
		}
		return verifyExtents([]extent{e})
	}
	if err := check(data); err != nil {
		t.Error(err)
	}
	if check(data[:readSize]) == nil {
		t.Error("a short file passes")
	}
	data[o.Size-1]++
	if check(data) == nil {
		t.Error("a wrong byte passes")
	}
}
