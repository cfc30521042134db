package simulation

import (
	"cmp"
	"fmt"
	"io/fs"
	"syscall"

	"millrace/internal/vfs"
	"millrace/internal/wait"
)

const (
	diskSize = 1 << 30
	// reserve is what a segment.Store leaves free of it.
	reserve = diskSize / 20
	dir     = "/durable/segments"
)

func newDisk() *vfs.MemFS { return vfs.NewMem(diskSize, 1<<20) }

func fileOf(replica uint64) string { return fmt.Sprintf("%s/%016x.seg", dir, replica) }

// ailments are what is wrong with a disk.
type ailments struct {
	ballast             int64   // bytes that others have taken
	reads, writes, sync float64 // the shares that fail
	slow, unfit         bool
}

// disk is a worker's disk as one run sees it. A dead run changes nothing. Only the sync of a file
// takes time, since the core holds locks during the other calls.
type disk struct {
	*vfs.MemFS

	run *run
}

func (d disk) ailments() ailments {
	d.run.w.mu.Lock()
	defer d.run.w.mu.Unlock()
	return d.run.worker.ailments
}

func (disk) CheckMounted() error     { return nil }
func (disk) Fault() error            { return nil }
func (disk) Device() (uint64, error) { return 0, nil }

func (d disk) Check() error {
	if d.ailments().unfit {
		return syscall.EROFS
	}
	return nil
}

// try does something, unless it is among the share that fails.
func (d disk) try(share float64, do func() error) error {
	if !d.run.alive() || share > 0 && d.run.w.chance(share) {
		return syscall.EIO
	}
	return do()
}

func (d disk) OpenFile(name string, flag int, perm fs.FileMode) (f vfs.File, _ error) {
	err := d.try(0, func() (err error) {
		f, err = d.MemFS.OpenFile(name, flag, perm)
		return err
	})
	return file{f, d}, err
}

// ReadDir waits while the whole cluster is paused. A worker would else measure its disk all through skipWeek.
func (d disk) ReadDir(name string) ([]fs.DirEntry, error) {
	w := d.run.w
	_ = w.await(d.run.life, func() bool { return !w.term.paused })
	return d.MemFS.ReadDir(name)
}

func (d disk) MkdirAll(name string, perm fs.FileMode) error {
	return d.try(d.ailments().writes, func() error { return d.MemFS.MkdirAll(name, perm) })
}

func (d disk) Remove(name string) error {
	return d.try(d.ailments().writes, func() error { return d.MemFS.Remove(name) })
}

func (d disk) SyncDir(name string) error {
	return d.try(d.ailments().sync, func() error { return d.MemFS.SyncDir(name) })
}

func (d disk) Statfs(name string) (vfs.Room, error) {
	room, err := d.MemFS.Statfs(name)
	room.Free = max(room.Free-d.ailments().ballast, 0)
	return room, err
}

type file struct {
	vfs.File

	disk disk
}

func (f file) ReadAt(p []byte, at int64) (n int, _ error) {
	err := f.disk.try(f.disk.ailments().reads, func() (err error) {
		n, err = f.File.ReadAt(p, at)
		return err
	})
	return n, err
}

// WriteAt writes a half of what it fails for.
func (f file) WriteAt(p []byte, at int64) (int, error) {
	if failure := f.disk.try(f.disk.ailments().writes, func() error { return nil }); failure != nil {
		n, err := f.File.WriteAt(p[:len(p)/2], at)
		return n, cmp.Or(err, failure)
	}
	return f.File.WriteAt(p, at)
}

func (f file) Sync() error {
	r := f.disk.run
	r.w.happens("fsync")
	d, _ := r.w.delay(r.w.Fsync)
	_ = wait.For(r.life, d)
	_ = r.w.await(r.life, func() bool { return !r.paused && !r.worker.ailments.slow })
	return f.disk.try(f.disk.ailments().sync, f.File.Sync)
}
