package cluster

import (
	"bytes"
	"fmt"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/test/harness"
)

// TestGoneFilesLeavePinsAndQuotas has a copy of each file on both workers.
func TestGoneFilesLeavePinsAndQuotas(t *testing.T) {
	t.Parallel()
	const size = 1000
	w := startWriting(t, 2)
	cl, ctx := w.on(t, 0), bounded(t)
	for _, name := range []string{"removed", "renamed", "replaced", "batch", "synced", "changed", "missed", "stays"} {
		w.bucket.Put(t, "d/"+name, content(name, size))
	}
	must.OK(t, harness.Until(ctx, func() error { // the first rule needs a word from every member
		_, err := cl.SetRule(ctx, "/d", map[string]string{"pin": "yes", "quota": "1MiB"})
		return err
	}))
	w.run(t, "load", "/d", "--replicas", "2")
	counted := func(files int64) {
		t.Helper()
		must.OK(t, harness.Until(ctx, func() error {
			rules, err := cl.Rules(ctx)
			if want := 2 * files * size; err == nil && (rules[0].CachedBytes != want || rules[0].PinnedBytes != want) {
				err = fmt.Errorf("the rule counts %+v, want %d bytes", rules[0], want)
			}
			return err
		}))
	}
	counted(8)

	open, err := cl.Open(ctx, "/d/removed")
	must.OK(t, err)
	defer open.Close()
	must.OK(t, cl.Remove(ctx, "/d/removed", client.RemoveOptions{}))
	_, err = cl.Rename(ctx, "/d/renamed", "/elsewhere", client.RenameOptions{})
	must.OK(t, err)
	must.OK(t, writeWhole(ctx, cl, "/d/replaced", nil))
	e, err := cl.Stat(ctx, "/d/batch", client.StatOptions{})
	must.OK(t, err)
	_, err = cl.RemoveFiles(ctx, []*client.Entry{e})
	must.OK(t, err)
	counted(4)
	got := make([]byte, size)
	if n, err := open.ReadAt(got, 0); !bytes.Equal(got[:n], content("removed", size)) {
		t.Errorf("the open file has %d bytes after its removal: %v", n, err)
	}

	w.bucket.Delete(t, "d/synced")
	w.bucket.Put(t, "d/changed", content("other", size))
	w.bucket.Put(t, "d/removed", content("removed", size)) // the same version again
	w.run(t, "sync", "/")
	must.OK(t, harness.Until(ctx, func() error {
		u, err := cl.RulesAt(ctx, "/d/removed")
		if err == nil && u.PinnedBytes != 2*size {
			err = fmt.Errorf("the file that is back has %+v", u)
		}
		return err
	}))
	counted(3)
	u, err := cl.Usage(ctx, "/d")
	if want := (client.Usage{Path: "/d", Files: 5, Bytes: 4 * size, CachedBytes: 3 * size, CopyBytes: 3 * size}); err != nil || u != want {
		t.Errorf("usage = %+v, %v; want %+v", u, err, want)
	}

	away := w.Workers()[1]
	away.Kill()
	must.OK(t, cl.Remove(ctx, "/d/missed", client.RemoveOptions{}))
	launch(t, away)
	counted(2)
}

// wantPinOutlastsReader replaces, pins and loads a file that a reader has open. A read of the
// older version must leave the pin where it is.
func (n *native) wantPinOutlastsReader(t *testing.T, admin, reader *client.Client, path string, older []byte) {
	t.Helper()
	ctx, newer := bounded(t), content("newer", 2*int64(len(older)))
	open, err := reader.Open(ctx, path)
	must.OK(t, err)
	defer open.Close()
	must.OK(t, writeWhole(ctx, admin, path, newer))
	for _, command := range []string{"pin", "free", "load"} {
		n.run(t, command, path)
	}
	got := make([]byte, len(older))
	if n, err := open.ReadAt(got, 0); !bytes.Equal(got[:n], older) {
		t.Fatalf("%d bytes were read, or wrong ones: %v", n, err)
	}
	rules, err := admin.Rules(ctx)
	if want := int64(len(newer)); err != nil || rules[0].CachedBytes != want || rules[0].PinnedBytes != want {
		t.Errorf("the rules have %+v, want %d bytes: %v", rules, want, err)
	}
}
