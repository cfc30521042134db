// Package treetest gives tests the real state machine with a native under-store at the root, and
// without Raft: an operation is applied at once, and this master always leads.
package treetest

import (
	"cmp"
	"context"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/ufs"
)

// Volume is the ID of the under-store.
const Volume = 1

// Master is safe for concurrent use.
type Master struct {
	*fsm.Store

	mu    sync.Mutex
	index uint64
}

// New makes a master that lasts as long as the test.
func New(tb testing.TB) *Master {
	tb.Helper()
	store, err := fsm.Open(filepath.Join(tb.TempDir(), "state"), nil)
	must.OK(tb, err)
	tb.Cleanup(func() { must.OK(tb, store.Close()) })
	m := &Master{Store: store}
	for _, c := range []fsm.Command{
		{AddUFS: &fsm.AddUFS{
			Path: "/", URI: ufs.NativeURI, Options: map[string]string{ufs.OptionWrite: ufs.WriteThrough}, BlockSize: 64 << 20,
			Freshness: fsm.FreshAlways, Native: &fsm.Native{Key: []byte("key")},
		}},
	} {
		data, err := c.Encode()
		must.OK(tb, cmp.Or(err, m.apply(data).Err))
	}
	return m
}

func (m *Master) apply(entry []byte) fsm.Result {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.index++
	result, _ := m.Apply(&raft.Log{Index: m.index, Data: entry}).(fsm.Result)
	return result
}

// ApplyTree applies an operation to the volume. A refusal is an error.
func (m *Master) ApplyTree(ctx context.Context, op *api.TreeOp) (*api.TreeResult, error) {
	op.Volume, op.TimeNs = Volume, time.Now().UnixNano()
	data, err := fsm.EncodeTreeOp(op)
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return nil, err
	}
	result := m.apply(data)
	return result.Tree, cmp.Or(result.Err, tree.Failure(result.Tree))
}

// At returns the inode at a path; the zero value if there is none.
func (m *Master) At(tb testing.TB, path string) (n tree.Inode) {
	tb.Helper()
	must.OK(tb, m.Trees(func(t *tree.Tx) error {
		n = t.At(Volume, path)
		return nil
	}))
	return n
}

// Make makes an inode of a type, such as syscall.S_IFREG, and returns its number.
func (m *Master) Make(tb testing.TB, path string, kind uint32) uint64 {
	tb.Helper()
	dir, name := ufs.Split(path)
	at := &api.TreeName{Dir: m.At(tb, dir).ID, Name: []byte(name)}
	_, err := m.ApplyTree(tb.Context(), &api.TreeOp{Change: &api.TreeOp_Make{Make: &api.TreeMake{At: at, Type: kind}}})
	must.OK(tb, err)
	return m.At(tb, path).ID
}

// Confirm fails only when ctx has ended.
func (*Master) Confirm(ctx context.Context) error { return ctx.Err() }

// Leading is always true.
func (*Master) Leading() bool { return true }

// NotLeader returns the error of a follower.
func (*Master) NotLeader() error { return errs.NotLeader }
