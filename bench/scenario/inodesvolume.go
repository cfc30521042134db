package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"github.com/hashicorp/raft" //nolint:depguard // for raft.Log, the input of the state machine
	"golang.org/x/sys/unix"

	"millrace/api"
	"millrace/bench/work"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/tree"
	"millrace/client"
	"millrace/ufs"
)

const (
	fillers = 512 // goroutines that fill a volume
	callers = 64  // goroutines that do random operations
)

// volume is a master with a native under-store of empty files. File i is in directory i/dirFiles.
type volume struct {
	name   string
	files  int
	master *master
	client *client.Client // nil while the master is down
	root   *client.Entry
	dirs   []uint64
}

// start runs the master, binds the under-store and makes the directories.
func (v *volume) start(ctx context.Context) (err error) {
	if v.client, err = v.master.serve(ctx); err != nil {
		return err
	}
	if _, err := v.client.AddUFS(ctx, "/", ufs.NativeURI, nil); err != nil {
		return err
	}
	if v.root, err = v.client.Stat(ctx, "/", client.StatOptions{}); err != nil {
		return err
	}
	v.dirs = make([]uint64, (v.files+dirFiles-1)/dirFiles)
	return work.Each(ctx, len(v.dirs), fillers, func(ctx context.Context, _, i int) error {
		e, err := v.client.Trees().Make(ctx, v.at(v.root.Inode().Number, fmt.Sprintf("%05d", i)), client.NewInode{Type: unix.S_IFDIR})
		if err == nil {
			v.dirs[i] = e.Inode().Number
		}
		return err
	})
}

func (v *volume) disconnect() (err error) {
	if v.client != nil {
		err, v.client = v.client.Close(), nil
	}
	return err
}

func (v *volume) at(dir uint64, name string) client.Name {
	return client.Name{Mount: v.root.MountID, Dir: dir, Name: name}
}

func (v *volume) file(i int) client.Name {
	return v.at(v.dirs[i/dirFiles], fmt.Sprintf("sample-%08d.jpg", i))
}

func (v *volume) create(ctx context.Context, at client.Name) error {
	_, err := v.client.Trees().Make(ctx, at, client.NewInode{Type: unix.S_IFREG})
	return err
}

func (v *volume) lookUp(ctx context.Context, at client.Name) error {
	e, _, err := v.client.Trees().Lookup(ctx, at)
	if err == nil && e == nil {
		err = fmt.Errorf("%s is missing", at.Name)
	}
	return err
}

// fillOffline makes the first n files without RPCs and Raft, which would take half an hour for
// ten million. It applies their log entries to the stopped master's state machine. The state is
// then ahead of the log, so `millrace masters recover` starts a new log from it.
func (v *volume) fillOffline(ctx context.Context, n int) error {
	if err := errors.Join(v.disconnect(), v.master.Terminate(stopTimeout)); err != nil {
		return err
	}
	start := time.Now()
	store, err := fsm.Open(v.master.stateFile(), nil)
	if err != nil {
		return err
	}
	for i := 0; i < n && err == nil; i += dirFiles {
		err = errors.Join(v.apply(store, i, min(i+dirFiles, n)), context.Cause(ctx))
	}
	if err := errors.Join(err, store.Close()); err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "%d files applied offline after %.0f s\n", n, time.Since(start).Seconds())
	if _, err := v.master.group.Run(ctx, "masters", "recover", "--yes", "--config", v.master.ConfigFile()); err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "recovered after %.0f s\n", time.Since(start).Seconds())
	v.client, err = v.master.serve(ctx)
	return err
}

// apply makes a range of files.
func (v *volume) apply(store *fsm.Store, from, to int) error {
	return applyEntries(store, to-from, func(i int) ([]byte, error) {
		at := v.file(from + i)
		made := &api.TreeMake{At: &api.TreeName{Dir: at.Dir, Name: []byte(at.Name)}, Type: unix.S_IFREG}
		return fsm.EncodeTreeOp(&api.TreeOp{Volume: at.Mount, TimeNs: time.Now().UnixNano(), Change: &api.TreeOp_Make{Make: made}})
	})
}

// applyEntries applies n log entries in one batch.
func applyEntries(store *fsm.Store, n int, entry func(int) ([]byte, error)) error {
	state, batch := store.State(), make([]*raft.Log, n)
	for i := range batch {
		data, err := entry(i)
		if err != nil {
			return err
		}
		batch[i] = &raft.Log{Index: state.Index + 1 + uint64(i), Term: state.Term, Type: raft.LogCommand, Data: data}
	}
	for _, answer := range store.ApplyBatch(batch) {
		r, _ := answer.(fsm.Result)
		if err := errors.Join(r.Err, tree.Failure(r.Tree)); err != nil {
			return err
		}
	}
	return nil
}

// load measures random operations for as long as meanwhile runs.
func (v *volume) load(ctx context.Context, t *work.Turn, meanwhile func(context.Context) error) error {
	return repeatDuring(ctx, t, work.Count(4, "calls"), callers, v.cycle, meanwhile)
}

// cycle is four operations that leave the same names behind: it looks one file up, moves
// another to a random directory, unlinks it there, and creates it again. A caller has every
// callers-th file to itself.
func (v *volume) cycle(ctx context.Context, caller int) error {
	random := func() client.Name { return v.file(rand.IntN(v.files/callers)*callers + caller) }
	if err := v.lookUp(ctx, random()); err != nil {
		return err
	}
	from, to := random(), random()
	to.Name += ".new"
	if _, err := v.client.Trees().Rename(ctx, from, to, client.RenameNoReplace); err != nil {
		return err
	}
	if _, err := v.client.Trees().Unlink(ctx, to, false); err != nil {
		return err
	}
	return v.create(ctx, from)
}
