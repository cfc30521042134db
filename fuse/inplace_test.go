package fuse

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"millrace/fuse/internal/fusetest"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/openfile"
)

// TestReadsFromFillingFiles reads through the kernel what the client leaves in
// a local file, in all ways and by requests of all lengths.
func TestReadsFromFillingFiles(t *testing.T) {
	const length = 5<<20 + 4321
	for name, spliced := range map[string]openfile.Span{"default": {}, "splice": {From: 0, To: kernel.MaxRead}, "pread": {From: 1, To: 0}} {
		for mode, option := range map[string]func(*Config){"open": copyPath, "no-open": noOpen} {
			t.Run(name+", "+mode, func(t *testing.T) {
				c := &fakeClient{fusetest.NewFillingClient(t, length, os.O_RDONLY)}
				m := startMount(t, c, "", func(m *Mount) { m.spliced = spliced }, option)
				if b, err := os.ReadFile(filepath.Join(m.dir, "x")); err != nil || !bytes.Equal(b, c.BytesOf("/x")) {
					t.Fatalf("%d bytes, %v", len(b), err)
				}
				if c.Placed.Load() == 0 || c.Reads.Load() != 0 || c.Counted.Load() != 0 {
					t.Errorf("%d reads were left in place, %d were not; %d bytes are counted", c.Placed.Load(), c.Reads.Load(), c.Counted.Load())
				}
			})
		}
	}
}

// TestFillingFileThatFails is read through the client, each time that it does.
func TestFillingFileThatFails(t *testing.T) {
	for name, spliced := range map[string]openfile.Span{"splice": {From: 0, To: kernel.MaxRead}, "pread": {From: 1, To: 0}} {
		t.Run(name, func(t *testing.T) {
			c := &fakeClient{fusetest.NewFillingClient(t, 3<<20, os.O_WRONLY)}
			m := startMount(t, c, "", func(m *Mount) { m.spliced = spliced }, copyPath)
			if b, err := os.ReadFile(filepath.Join(m.dir, "x")); err != nil || !bytes.Equal(b, c.BytesOf("/x")) {
				t.Errorf("%d bytes, %v", len(b), err)
			}
			if c.Reads.Load() == 0 || c.Placed.Load() <= c.Reads.Load() { // one was by the open, which does not use the bytes
				t.Errorf("%d reads found a local file, and %d were read elsewhere", c.Placed.Load(), c.Reads.Load())
			}
		})
	}
}
