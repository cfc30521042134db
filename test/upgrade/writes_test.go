package upgrade

import (
	"bytes"
	"os"
	"path/filepath"

	"millrace/internal/must"
	"millrace/test/harness"
)

// bindWritable is the command that binds a directory for writing.
func bindWritable(dir string) []string {
	return []string{"ufs", "add", "/out", "file://" + dir, "--ufs-opt", "write=through"}
}

// refusesWrites checks that no under-store can be made writable, because of a member
// that the refusal names by these words.
func (u *trip) refusesWrites(member string) {
	u.t.Helper()
	u.refused(u.now, bindWritable(u.t.TempDir()), member, "earlier version", "upgrade")
	u.refused(u.now, []string{"ufs", "set", "/data", "write=through"}, member, "earlier version", "upgrade")
}

// writes writes a file, which clients of both builds then read.
func (u *trip) writes() {
	u.t.Helper()
	dir, want := u.t.TempDir(), content("f00.bin", 700<<10)
	u.run(u.now, bindWritable(dir)...)
	u.paths = append(u.paths, "/out")
	u.run(u.now, "put", filepath.Join(u.source, "f00.bin"), "/out/f00.bin")
	if got, err := os.ReadFile(filepath.Join(dir, "f00.bin")); err != nil || !bytes.Equal(got, want) {
		u.t.Errorf("the under-store has %d bytes that are not the %d written: %v", len(got), len(want), err)
	}
	for _, r := range u.readers.all {
		must.OK(u.t, harness.Until(bounded(u.t), func() error { return r.check(u.t.Context(), "/out/f00.bin", int64(len(want))) }))
	}
}
