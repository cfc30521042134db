package fsm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// native is a store with one native under-store, a worker that holds a segment, and its log.
type native struct {
	*Store

	t                              *testing.T
	log                            []*raft.Log
	root, session, stamps, segment uint64
}

func newStore(t *testing.T) *Store {
	t.Helper()
	return open(t, filepath.Join(t.TempDir(), "s.db"))
}

func newNative(t *testing.T) *native {
	t.Helper()
	n := &native{Store: newStore(t), t: t}
	must.OK(t, errors.Join(
		n.command(Command{RegisterWorker: &RegisterWorker{Worker: Worker{ID: "w1"}}}),
		n.command(addNative("/n")),
		n.Trees(func(tx *tree.Tx) error { n.root = tx.Volume(1).GetRoot(); return nil }),
	))
	n.session = n.change(&api.TreeOp{Change: &api.TreeOp_OpenSession{OpenSession: &api.TreeSession{Worker: "w1"}}}).GetId()
	n.segment = n.change(&api.TreeOp{Change: &api.TreeOp_Segments{Segments: &api.TreeSegments{Allocate: 1}}}).GetId()
	return n
}

func addNative(path Path) Command {
	return Command{AddUFS: &AddUFS{Path: path, URI: "native:", BlockSize: 1 << 20, Freshness: FreshTTL, Native: &Native{Key: []byte("k")}}}
}

func (n *native) append(data []byte, err error) Result {
	must.OK(n.t, err)
	n.log = append(n.log, &raft.Log{Index: uint64(len(n.log)) + 1, Term: 1, Type: raft.LogCommand, Data: data})
	r, _ := n.Apply(n.log[len(n.log)-1]).(Result)
	return r
}

func (n *native) command(c Command) error { return n.append(c.Encode()).Err }

func (n *native) change(op *api.TreeOp) *api.TreeResult {
	n.t.Helper()
	if op.Volume, n.stamps = 1, n.stamps+1; n.session != 0 {
		op.Stamp = &api.Stamp{Session: n.session, Number: n.stamps, Floor: n.stamps}
	}
	r := n.append(EncodeTreeOp(op))
	must.OK(n.t, errors.Join(r.Err, tree.Failure(r.Tree)))
	return r.Tree
}

// write appends a byte to a file, which shows if it is applied twice. A new file gets so many bytes of headers.
func (n *native) write(name string, headerBytes int) *api.TreeResult {
	n.t.Helper()
	return n.change(&api.TreeOp{Change: &api.TreeOp_Commit{Commit: &api.TreeCommit{
		At: &api.TreeName{Dir: n.root, Name: []byte(name)}, Size: 1, AppendFrom: new(int64(0)),
		Extents: []*api.TreeExtent{{Length: 1, Segment: n.segment, Stride: 1}},
		Headers: map[string][]byte{"a": make([]byte, headerBytes), "b": nil},
	}}})
}

// fillOverlay starts a background write.
func (n *native) fillOverlay() { n.write(fmt.Sprint("large", len(n.log)), 8<<20) }

func (n *native) unlink(name string) {
	n.t.Helper()
	n.change(&api.TreeOp{Change: &api.TreeOp_Unlink{Unlink: &api.TreeUnlink{At: &api.TreeName{Dir: n.root, Name: []byte(name)}}}})
}

// crashed returns a store with what the file has now.
func (n *native) crashed() *Store {
	must.OK(n.t, n.finishWrite())
	path := filepath.Join(n.t.TempDir(), "s.db")
	must.OK(n.t, n.db.View(func(tx *bbolt.Tx) error { return tx.CopyFile(path, 0o600) })) // without the space that is only reserved
	return open(n.t, path)
}

// sizeIn returns the size of a file; -1 if it is missing.
func sizeIn(s *Store, name string) (size int64) {
	if s.Trees(func(tx *tree.Tx) error {
		n, err := tx.Resolve(1, name, false)
		size = n.GetSize()
		return err
	}) != nil {
		return -1
	}
	return size
}

func sameTables(t *testing.T, want, got *Store) {
	t.Helper()
	_, wanted, err := want.Export()
	must.OK(t, err)
	_, tables, err := got.Export()
	must.OK(t, err)
	same(t, "state", want.State(), got.State())
	if !reflect.DeepEqual(wanted, tables) {
		t.Error("the tables differ")
	}
}

func TestTreesSurviveClose(t *testing.T) {
	t.Parallel()
	n := newNative(t)
	n.write("f", 0)
	must.OK(t, n.Close())
	n.Store = open(t, n.path)
	// An entry that changes no row still advances the index.
	n.append(EncodeTreeOp(&api.TreeOp{Change: &api.TreeOp_Make{Make: &api.TreeMake{}}}))
	want := n.State()
	must.OK(t, n.Close())
	s := open(t, n.path)
	same(t, "opened again", want, s.State())
	if size := sizeIn(s, "f"); size != 1 {
		t.Errorf("size %d", size)
	}
}

func TestReplayAfterACrashRestoresTheTrees(t *testing.T) {
	t.Parallel()
	for name, flush := range map[string]func(*native){
		"never":           nil,
		"another command": func(n *native) { must.OK(n.t, n.command(addNative("/other"))) },
		"a full overlay":  func(n *native) { n.fillOverlay() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNative(t)
			stored := n.crashed().State().Index
			n.write("f", 0)
			n.write("g", 0)
			if flush != nil {
				flush(n)
				stored = n.State().Index
			}
			n.write("f", 0)
			n.unlink("g")
			whole, single := n.crashed(), n.crashed()
			if got := whole.State().Index; got != stored {
				t.Fatalf("the file has index %d, want %d", got, stored)
			}
			mustApply(t, whole, n.log...)
			for _, l := range n.log[stored:] {
				mustApply(t, single, l)
			}
			sameTables(t, n.Store, whole)
			sameTables(t, n.Store, single)
		})
	}
}

func TestChangesGoOnDuringABackgroundWrite(t *testing.T) {
	t.Parallel()
	n := newNative(t)
	n.write("f", 0)
	n.write("g", 0)
	holdBack, err := n.db.Begin(true)
	must.OK(t, err)
	defer func() { _ = holdBack.Rollback() }() // if the test ends early
	n.fillOverlay()
	n.write("f", 0)
	n.unlink("g")
	must.OK(t, holdBack.Rollback())
	<-n.writing.ended
	n.write("f", 0)
	if f, g := sizeIn(n.Store, "f"), sizeIn(n.Store, "g"); f != 3 || g != -1 || n.writing != nil {
		t.Errorf("sizes %d and %d, write %v", f, g, n.writing)
	}
	if s := n.crashed(); sizeIn(s, "f") != 1 || sizeIn(s, "g") != 1 {
		t.Error("the file is not as of the start of the write")
	}
	n.fillOverlay()
	n.write("f", 0)
	must.OK(t, n.Close())
	if size := sizeIn(open(t, n.path), "f"); size != 4 {
		t.Errorf("size %d after closing", size)
	}
}

func TestFailedBackgroundWriteStopsTheMachine(t *testing.T) {
	t.Parallel()
	n := newNative(t)
	n.db.MaxSize = 1 << 20
	n.fillOverlay()
	<-n.Failed()
	if _, err := n.Snapshot(); !errors.Is(err, errs.Unavailable) {
		t.Errorf("snapshot: %v", err)
	}
}

func TestSnapshotHasTheOverlay(t *testing.T) {
	t.Parallel()
	n, follower := newNative(t), newNative(t)
	follower.write("dropped", 0)
	follower.fillOverlay()
	n.write("f", 0)
	snap, err := n.Snapshot()
	must.OK(t, err)
	n.write("f", 0)
	must.OK(t, n.command(addNative("/other")))
	var out sink
	err = snap.Persist(&out)
	snap.Release()
	must.OK(t, errors.Join(err, follower.Restore(io.NopCloser(&out))))
	if f, dropped := sizeIn(follower.Store, "f"), sizeIn(follower.Store, "dropped"); f != 1 || dropped != -1 {
		t.Errorf("sizes %d and %d", f, dropped)
	}
	mustApply(t, follower.Store, n.log...)
	sameTables(t, n.Store, follower.Store)
}

func TestExportInPartsAndImport(t *testing.T) {
	t.Parallel()
	n, imported, parts := newNative(t), newStore(t), 0
	n.write("large", partBytes)
	n.write("f", 0)
	load := func(tables ...Table) { // through JSON, as in a backup
		b, err := json.Marshal(tables)
		var decoded []Table
		must.OK(t, errors.Join(err, json.Unmarshal(b, &decoded), imported.Import(decoded)))
	}
	must.OK(t, n.ExportInParts(func(_ *State, tables []Table, trees iter.Seq[Table]) error {
		n.write("f", 0) // the machine goes on, and this is not in the export
		load(tables...)
		for part := range trees {
			load(part)
			parts++
		}
		return nil
	}))
	if size := sizeIn(imported, "f"); parts != 2 || size != 1 {
		t.Errorf("%d parts, size %d", parts, size)
	}
	mustApply(t, imported, n.log...)
	sameTables(t, n.Store, imported)
}

func TestRefoundLeapsTheCounter(t *testing.T) {
	t.Parallel()
	const generation = 1 << 50
	n := newNative(t)
	n.write("f", 0)
	must.OK(t, n.Refound(generation, "v"))
	s := n.crashed()
	entry, err := EncodeTreeOp(&api.TreeOp{Volume: 1, Change: &api.TreeOp_Make{Make: &api.TreeMake{
		At: &api.TreeName{Dir: n.root, Name: []byte("d")}, Type: syscall.S_IFDIR,
	}}})
	must.OK(t, err)
	r, _ := s.Apply(&raft.Log{Index: generation + 1, Type: raft.LogCommand, Data: entry}).(Result)
	if size := sizeIn(s, "f"); r.Tree.GetId() <= generation || size != 1 {
		t.Errorf("result %v, size %d", r, size)
	}
}

// TestFirstTreeAfterRefound: the lost state may have had trees, whose segments are still on workers.
func TestFirstTreeAfterRefound(t *testing.T) {
	t.Parallel()
	const generation = 1 << 50
	s := newStore(t)
	must.OK(t, s.Refound(generation, "v"))
	mustApply(t, s, entries(t, generation+1, addNative("/n"))...)
	must.OK(t, s.Trees(func(tx *tree.Tx) error {
		if root := tx.Volume(s.State().LastMountID).GetRoot(); root <= generation {
			t.Errorf("the root is inode %d", root)
		}
		return nil
	}))
}

func TestDataIsNotStranded(t *testing.T) {
	t.Parallel()
	n := newNative(t)
	n.write("f", 0)
	remove, forget := Command{RemoveUFS: &RemoveUFS{Path: "/n"}}, Command{ForgetWorker: &ForgetWorker{ID: "w1"}}
	if err := n.command(remove); !errors.Is(err, errs.NotEmpty) || len(n.State().Mounts) != 1 {
		t.Errorf("remove: %v", err)
	}
	if err := n.command(forget); !errors.Is(err, errs.Busy) || len(n.State().Workers) != 1 {
		t.Errorf("forget: %v", err)
	}
	n.unlink("f")
	must.OK(t, n.command(remove))
	purge := &api.TreePurge{}
	must.OK(t, n.Trees(func(tx *tree.Tx) error {
		for removal := range tx.Removals(0) {
			purge.Removals = append(purge.Removals, removal)
		}
		return nil
	}))
	n.change(&api.TreeOp{Change: &api.TreeOp_Purge{Purge: purge}})
	must.OK(t, n.command(forget))
	_, tables, err := n.Export()
	must.OK(t, err)
	if left := tables[len(tables)-1].Records; len(left) != 1 {
		t.Errorf("more than the counter is left: %q", left)
	}
}

func TestNothingIsBoundBelowANativeMount(t *testing.T) {
	t.Parallel()
	n := newNative(t)
	for _, c := range []Command{addNative("/"), addNative("/n/a"), {AddUFS: &AddUFS{Path: "/n/a", URI: "s3://b"}}} {
		if err := n.command(c); !errors.Is(err, errs.Unsupported) {
			t.Errorf("%+v: %v", c.AddUFS, err)
		}
	}
	must.OK(t, n.command(Command{AddUFS: &AddUFS{Path: "/", URI: "s3://b"}}))
}

func TestNoTreesWithoutNativeMounts(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	mustApply(t, s, entries(t, 3, samples()...)...)
	must.OK(t, s.Refound(1<<50, "v"))
	_, tables, err := s.Export()
	if err != nil || slices.ContainsFunc(tables, func(t Table) bool { return t.Name == tree.Bucket }) {
		t.Errorf("the trees are stored, or %v", err)
	}
}

func TestUnknownTreeOps(t *testing.T) {
	t.Parallel()
	if _, err := EncodeTreeOp(&api.TreeOp{Volume: 1}); !errors.Is(err, errs.Invalid) {
		t.Errorf("an empty change was encoded: %v", err)
	}
	for _, entry := range [][]byte{{treeEntry}, {treeEntry, 0xff}} {
		n := newNative(t)
		stored := n.crashed().State()
		if r := n.append(entry, nil); !errors.Is(r.Err, errs.Unavailable) || sizeIn(n.Store, "") != -1 {
			t.Errorf("%q did not stop the machine: %v", entry, r)
		}
		must.OK(t, n.Close())
		same(t, "after the failure", stored, open(t, n.path).State())
	}
}

// TestTreesAreReadWhileTheyAreStored wants no reader to miss a change that moves from the overlay to the file.
func TestTreesAreReadWhileTheyAreStored(t *testing.T) {
	t.Parallel()
	n, done := newNative(t), make(chan struct{})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(done)
	wg.Go(func() {
		for last := int64(-1); ; {
			size := sizeIn(n.Store, "f")
			if size < last {
				t.Errorf("the size went from %d to %d", last, size)
			}
			select {
			case <-done:
				return
			default:
				last = size
			}
		}
	})
	for i := range 30 {
		n.write("f", 0)
		must.OK(t, n.command(addNative(Path(fmt.Sprint("/m", i)))))
	}
}

func TestSignCoversEveryField(t *testing.T) {
	t.Parallel()
	n, other := &Native{Key: []byte("k")}, &Native{Key: []byte("l")}
	for i, sum := range [][]byte{n.Sign("q", "t", 1), n.Sign("p", "u", 1), n.Sign("p", "t", 2), n.Sign("", "tp", 1), other.Sign("p", "t", 1)} {
		if bytes.Equal(sum, n.Sign("p", "t", 1)) {
			t.Errorf("signature %d is the same", i)
		}
	}
}
