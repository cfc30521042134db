package cachemaster

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"millrace/api"
	"millrace/cachemaster/fsm"
	trees "millrace/cachemaster/tree"
	"millrace/internal/must"
)

func TestRestoreAndRecoverKeepTheTrees(t *testing.T) {
	survivor, restored, file := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "backup")
	c := start(t, survivor, nil, testConfig())
	added, err := c.m.raft.Apply(t.Context(), fsm.Command{AddUFS: &fsm.AddUFS{
		Path: "/n", URI: "native:", BlockSize: 1 << 20, Freshness: fsm.FreshTTL, Native: &fsm.Native{Key: []byte("k")},
	}})
	must.OK(t, err)
	volume, mkdir := added.Mount.ID, &api.TreeMake{At: &api.TreeName{Name: []byte("d")}, Type: syscall.S_IFDIR}
	must.OK(t, c.m.store.Trees(func(tx *trees.Tx) error {
		mkdir.At.Dir = tx.Volume(volume).GetRoot()
		return nil
	}))
	entry, err := fsm.EncodeTreeOp(&api.TreeOp{Volume: volume, Change: &api.TreeOp_Make{Make: mkdir}})
	must.OK(t, err)
	_, err = c.m.node.Apply(t.Context(), entry)
	must.OK(t, err)
	content, err := c.backup(t)
	must.OK(t, errors.Join(err, os.WriteFile(file, content, 0o600)))
	c.stop()

	_, err = offlineAt(restored).Restore(t.Context(), file)
	must.OK(t, err)
	_, err = offlineAt(survivor).Recover(t.Context(), true)
	must.OK(t, err)
	for _, dir := range []string{restored, survivor} {
		store, err := fsm.Open(filepath.Join(dir, stateFile), nil)
		must.OK(t, err)
		must.OK(t, errors.Join(store.Trees(func(tx *trees.Tx) error {
			if tx.Counter() < store.State().Term {
				t.Errorf("the counter %d has not leapt", tx.Counter())
			}
			_, err := tx.Resolve(volume, "d", false)
			return err
		}), store.Close()))
	}
}
