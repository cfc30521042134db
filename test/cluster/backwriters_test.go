package cluster

import (
	"errors"
	"testing"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

func (u *uploading) tagOf(t *testing.T, key string) string {
	t.Helper()
	e, err := u.cl.Stat(bounded(t), "/back/"+key, client.StatOptions{})
	must.OK(t, err)
	return e.Tag
}

func writersByPathUnderWriteBack(t *testing.T, u *uploading) {
	for _, key := range []string{"d/kept", "d/log", "d/tagged", "d/raced"} {
		u.put(t, key, []byte("old"))
	}
	wantStale := func(err error) {
		t.Helper()
		if !errors.Is(err, client.ErrStale) {
			t.Fatalf("got %v, want ErrStale", err)
		}
	}

	kept := draft(t, u.cl, "/back/d/kept", client.WriteOptions{Keep: true}, []byte("1"))
	must.OK(t, errors.Join(kept.Rename("/back/d/moved", client.RenameOptions{}), kept.SetAttr(client.AttrChange{Mode: new(uint32(0o600))})))
	_, err := kept.Write([]byte("2"))
	if must.OK(t, errors.Join(err, kept.Close())); kept.Entry().Attr.Mode != 0o600 {
		t.Errorf("the mode is %o", kept.Entry().Attr.Mode)
	}

	log, err := u.cl.OpenWriter(t.Context(), "/back/d/log", client.WriteOptions{Keep: true})
	must.OK(t, err)
	_, err = log.Append([]byte("b"))
	u.write(t, "d/log", client.WriteOptions{Keep: true}, []byte("a"))
	must.OK(t, errors.Join(err, log.Close()))

	object := u.tagOf(t, "d/tagged")
	u.write(t, "d/tagged", client.WriteOptions{IfVersion: object}, []byte("pending"))
	wantStale(writeWith(bounded(t), u.cl, "/back/d/tagged", client.WriteOptions{IfVersion: object}, []byte("late")))
	u.write(t, "d/tagged", client.WriteOptions{IfVersion: u.tagOf(t, "d/tagged"), Through: true}, []byte("through"))
	u.holds(t, "d/tagged", []byte("through"))

	raced := draft(t, u.cl, "/back/d/raced", client.WriteOptions{IfVersion: u.tagOf(t, "d/raced"), Through: true}, []byte("lost"))
	u.rename(t, "d/raced", "d/saved")
	wantStale(raced.Close())

	u.arrives(t, map[string][]byte{
		"d/kept": nil, "d/moved": []byte("old12"), "d/log": []byte("oldab"), "d/tagged": []byte("through"), "d/raced": nil, "d/saved": []byte("old"),
	})
}

func TestWriterKeepsItsFileInAnEndingTree(t *testing.T) {
	t.Parallel()
	testmode.Long(t)
	u := prepareNative(t, 1, 1, roomForDrafts).overBucket(t, "1")
	log := draft(t, u.cl, "/back/log", client.WriteOptions{}, []byte("one"))
	must.OK(t, log.Sync())
	u.run(t, "ufs", "set", "/back", "write=through")
	u.write(t, "later", client.WriteOptions{}, []byte("closed"))
	must.Eventually(t, "a later file has left the tree", func() bool {
		e, err := u.cl.Stat(t.Context(), "/back/later", client.StatOptions{})
		return err == nil && e.Inode() == nil
	})
	_, err := log.Write([]byte(" two"))
	must.OK(t, errors.Join(err, log.Close()))
	u.holds(t, "log", []byte("one two"))
}
