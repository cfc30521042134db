package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"millrace/cachemaster/internal/damage"
	"millrace/cachemaster/internal/records"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/must"
)

func (n *native) useChecksums() {
	must.OK(n.t, n.command(Command{UseFeature: &UsedFeature{Name: featureChecksums}}))
}

// flipIn flips a bit in each copy of some bytes in the store's open file.
func flipIn(t *testing.T, s *Store, text string) {
	t.Helper()
	must.OK(t, s.Verify(t.Context())) // which writes the overlay
	content, err := os.ReadFile(s.path)
	must.OK(t, err)
	f, err := os.OpenFile(s.path, os.O_WRONLY, 0)
	must.OK(t, err)
	_, err = f.Write(bytes.ReplaceAll(content, []byte(text), append([]byte{text[0] ^ 2}, text[1:]...)))
	must.OK(t, errors.Join(err, f.Close()))
}

func TestDamageStopsTheMachine(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		needsFeature bool
		use          func(*native) error
	}{
		"lookup": {true, func(n *native) error {
			return n.Trees(func(tx *tree.Tx) error { _, err := tx.Resolve(1, "precious", false); return err })
		}},
		"change": {true, func(n *native) error {
			return n.command(Command{RemoveUFS: &RemoveUFS{Path: "/n"}}) // which looks for names
		}},
		"scrub":  {false, func(n *native) error { return n.Verify(n.t.Context()) }},
		"backup": {false, func(n *native) error { _, _, err := n.Export(); return err }},
		"snapshot": {false, func(n *native) error {
			cut, err := n.Snapshot()
			must.OK(n.t, err)
			defer cut.Release()
			return cut.Persist(&raft.DiscardSnapshotSink{})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNative(t)
			if n.write("precious", 0); c.needsFeature {
				n.useChecksums()
			}
			flipIn(t, n.Store, "precious")
			if err := c.use(n); damage.In(err) == nil || errs.KindOf(err) != errs.Unavailable || damage.In(n.Err()) == nil {
				t.Errorf("the caller gets %v, and the machine says %v", err, n.Err())
			}
			must.OK(t, n.Close())
			if _, err := Open(n.path, nil); !errors.Is(err, errs.Corrupt) {
				t.Errorf("the next start: %v", err)
			}
		})
	}
}

// A checkpoint's hash depends neither on how entries are batched, nor on when the file was written.
func TestCheckpoint(t *testing.T) {
	t.Parallel()
	n := newNative(t)
	n.write("a", 0)
	n.fillOverlay()
	n.useChecksums()
	n.write("b", 0)
	r := n.append(CheckpointCommand().Encode())
	n.write("c", 0)
	other, want := newStore(t), n.Checkpoint()
	other.ApplyBatch(n.log)
	if got := other.Checkpoint(); got != want || want.Index != r.Index || r.Index == 0 {
		t.Errorf("the checkpoints at %d are %v and %v", r.Index, want, got)
	}
	if n.append(CheckpointCommand().Encode()); n.Checkpoint().Hash == want.Hash {
		t.Error("a change has left the hash as it was")
	}
}

// A file that an earlier release has changed since this one wrote it is taken as it is, and then gets
// checksums in parts, across restarts.
func TestMigration(t *testing.T) {
	t.Parallel()
	n := newNative(t)
	for i := range checksumsAtOnce / 2 {
		n.write(fmt.Sprint("f", i), 0)
	}
	must.OK(t, n.Close())
	db, err := bbolt.Open(n.path, 0o600, nil)
	must.OK(t, err)
	err = db.Update(func(tx *bbolt.Tx) error {
		meta := tx.Bucket([]byte(tableMeta))
		return errors.Join(
			meta.Put([]byte(metaKey), bytes.Replace(meta.Get([]byte(metaKey)), []byte(`,"summaries":true`), nil, 1)),
			tx.Bucket([]byte(tableWorkers)).Put([]byte("w2"), []byte(`{"id":"w2"}`)),
		)
	})
	must.OK(t, errors.Join(err, db.Close()))

	n.Store = open(t, n.path)
	n.useChecksums()
	_, want, err := n.Export()
	must.OK(t, err)
	parts := 0
	for more := true; more; parts++ {
		more, err = n.AddChecksums()
		must.OK(t, errors.Join(err, n.Close()))
		n.Store = open(t, n.path)
	}
	if _, got, err := n.Export(); err != nil || !reflect.DeepEqual(got, want) || parts < 3 || len(n.State().Workers) != 2 {
		t.Fatalf("after %d parts the tables differ, or: %v", parts, err)
	}

	// An earlier release puts the summaries into its backups.
	restored := open(t, filepath.Join(t.TempDir(), "s.db"))
	stale := Table{Name: records.Summaries, Records: []Record{{Key: []byte(tree.Bucket), Value: []byte("stale")}}}
	must.OK(t, restored.Import(append(want, stale)))
	if more, err := restored.AddChecksums(); more || errors.Join(err, restored.Verify(t.Context())) != nil {
		t.Errorf("a restored file lacks checksums, or is damaged: %v", restored.Err())
	}
}
