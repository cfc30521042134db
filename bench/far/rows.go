package main

import (
	"context"
	"fmt"

	"millrace/bench/rig"
	"millrace/internal/testenv"
)

const (
	threads   = 8 // of a data loader, and of rename and unlink
	smallSize = 100 << 10
	treeFiles = 4 // in each directory of the row find
)

// work is what is timed. It returns the verification, which is not.
type work func(ctx context.Context, t *turn) (verify func() error, err error)

// row is one workload and its targets.
type row struct {
	name, title string
	set         rig.Dataset
	perSecond   int  // what is counted for the rate, if not MiB
	mount, bare work // of a file system and of the bare client; the latter may be nil
	targets     []target

	loads   bool // it needs a file system with a command that loads
	writes  bool // it changes the bucket, so each turn has a site of its own
	creates bool // the set is not in the bucket at first
	noData  bool // it reads and writes no contents
	minio   bool // the server is MinIO instead of versitygw
}

// stored returns what the bucket has before the work.
func (r row) stored() []rig.Dataset {
	if r.creates {
		return nil
	}
	return []rig.Dataset{r.set}
}

// rows returns all rows for a large object of big bytes and that many small ones.
func rows(big int64, small int) []row {
	one, files := rig.Big(1, big), rig.Small(small, smallSize)
	flat := dataset("flat", small/5, smallSize, func(i int) string { return fmt.Sprintf("%05d.jpg", i) })
	own := dataset("own", small/5, 4<<10, func(i int) string { return fmt.Sprintf("%d/%04d.txt", i%threads, i/threads) })
	tree := dataset("tree", small/10*treeFiles, 1<<10, func(i int) string {
		return fmt.Sprintf("%02d/%02d/%d.txt", i/treeFiles/100, i/treeFiles%100, i%treeFiles)
	})
	return []row{
		{name: "cat", title: "one large object, in order", set: one, mount: readFiles(1), bare: download, targets: []target{timesBare(0.8), timesPeer(1.5)}},
		{name: "mmap", title: "one large object by mmap", set: one, mount: mmap(1), bare: download, targets: []target{timesBare(0.6)}},
		{name: "mmap8", title: "one large object by mmap, 8 processes, each its eighth", set: one, mount: mmap(8), bare: download, targets: []target{timesBare(0.6)}},
		{name: "load", title: "load of large objects", set: rig.Big(4, big/4), loads: true, mount: load, bare: download, targets: []target{timesBare(0.9)}},
		{name: "loads", title: "load of small objects", set: files, perSecond: small, loads: true, mount: load, bare: download, targets: []target{atLeast(900)}},
		{name: "tar", title: "tar c of one directory", set: flat, perSecond: small / 5, mount: tarFiles, bare: download, targets: []target{atLeast(300)}},
		{name: "epoch", title: "first epoch, 8 readers, random order", set: files, perSecond: small, mount: readFiles(threads), bare: download, targets: []target{atLeast(400)}},
		{
			name: "write", title: "writing one large file, with fsync", set: one, writes: true, creates: true, minio: testenv.HasMinIO(),
			mount: write, bare: upload, targets: []target{timesBare(0.9), cpuAtMost(2.5)},
		},
		{name: "rename", title: "8 threads, each in its own directory", set: own, perSecond: small / 5, writes: true, noData: true, mount: rename, targets: []target{atLeast(80)}},
		{name: "unlink", title: "8 threads, each in its own directory", set: own, perSecond: small / 5, writes: true, noData: true, mount: unlink, targets: []target{atLeast(200)}},
		{name: "find", title: "directories that were never listed", set: tree, perSecond: small / 10, noData: true, mount: find, bare: walk, targets: []target{timesBare(10)}},
		{name: "memory", title: "64 readers, each of its own object", set: rig.Big(64, big/16), mount: readFiles(64), bare: download, targets: []target{memoryAtMost(1024)}},
	}
}

// dataset makes n objects in the directory name.
func dataset(name string, n int, size int64, key func(i int) string) rig.Dataset {
	d := rig.Dataset{Name: name}
	for i := range n {
		d.Objects = append(d.Objects, rig.Object{Key: name + "/" + key(i), Size: size})
	}
	return d
}
