package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

// awaitSpace waits until no worker stores more than so many bytes.
func (r *replicated) awaitSpace(t *testing.T, most int64) {
	t.Helper()
	must.OK(t, harness.Until(bounded(t), func() error {
		for _, p := range r.Workers() {
			if has := r.stored(t, p); has > most {
				return fmt.Errorf("%s stores %d bytes, want at most %d", p.Name, has, most)
			}
		}
		return nil
	}))
}

// TestCopiesOnFullSecondaries fills their disks with small files, and removes every second one.
func TestCopiesOnFullSecondaries(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Mounts)
	const size, room = 2 << 30, 80 << 20 // a worker keeps a twentieth of its disk free
	r := startReplicated(t, 1, 3, nil)
	for _, p := range r.Workers()[1:] {
		dir := r.ownDisk(t, p, size).Dir
		var s unix.Statfs_t
		must.OK(t, unix.Statfs(dir, &s))
		ballast := openFile(t, dir+"/ballast", os.O_WRONLY|os.O_CREATE)
		must.OK(t, errors.Join(unix.Fallocate(int(ballast.Fd()), 0, 0, int64(s.Bavail-s.Blocks/20)*s.Frsize-room), ballast.Close()))
	}
	point := r.mountOn(t, 0).MountPoint
	var removed []string
	for i := 0; ; i++ {
		path := fmt.Sprint("/scratch/", i)
		data := content(path, 140<<10)
		if err := os.WriteFile(point+path, data, 0o644); err != nil {
			wantError(t, err, unix.ENOSPC)
			break
		}
		if r.files[path] = data; i%2 == 1 {
			removed = append(removed, path)
		}
	}
	full := r.stored(t, r.Workers()[1])
	if t.Logf("%d files, %d bytes", len(r.files), full); full < room*3/4 {
		t.Fatal("too few files fit")
	}
	wantFailure(t, writeWhole(bounded(t), r.on(t, 0), "/scratch/large", content("large", ownSegment)), client.ErrNoSpace, "/scratch/large")
	r.verify(t)
	for _, path := range removed {
		must.OK(t, os.Remove(point+path))
		delete(r.files, path)
	}
	r.awaitSpace(t, full/2+1<<20) // headers, and an odd file
	must.OK(t, harness.Until(bounded(t), func() error { return os.WriteFile(point+"/scratch/small", []byte("fits"), 0o644) }))
	r.put(t, r.on(t, 0), "/scratch/large", room/4)
	r.awaitCopies(t, 3)
	r.verifyWithout(t, r.Workers()[:2]...)
}

func TestCopiesFreeWhatWasOverwritten(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r, rnd := startReplicated(t, 1, 3, nil), testmode.Rand(t)
	cl, data := r.on(t, 1), content("patched", ownSegment)
	f := openFile(t, r.mountOn(t, 0).MountPoint+"/scratch/patched", os.O_WRONLY|os.O_CREATE)
	must.OK(t, second(f.Write(data)))
	r.files["/scratch/patched"] = data
	for round := range 8 {
		r.put(t, cl, "/scratch/replaced", ownSegment+int64(round))
		for i := range 50 {
			patch := content(fmt.Sprint(round, " ", i), 1+rnd.Int64N(200<<10))
			at := rnd.IntN(len(data) - len(patch))
			copy(data[at:], patch)
			must.OK(t, second(f.WriteAt(patch, int64(at))))
		}
		must.OK(t, f.Sync())
	}
	must.OK(t, f.Close())
	r.awaitSpace(t, 3*ownSegment+1<<20) // up to half of the patched file's segments may be dead
	r.awaitCopies(t, 3)
	r.verifyWithout(t, r.Workers()[:2]...)
	r.run(t, "rm", "/scratch/patched", "/scratch/replaced")
	r.awaitSpace(t, 0)
}

// TestCopiesAreKeptForABackup restores one after its files were removed, overwritten and compacted.
func TestCopiesAreKeptForABackup(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 1, 3, nil)
	master, backup, cl := r.Masters()[0], filepath.Join(t.TempDir(), "backup"), r.on(t, 0)
	r.fill(t, "removed")
	for i := range 10 {
		r.put(t, cl, fmt.Sprint("/scratch/removed/", i), 40<<10)
	}
	r.put(t, cl, "/scratch/compacted", 40<<10)
	r.put(t, cl, "/scratch/overwritten", ownSegment)
	r.awaitCopies(t, 3)
	r.run(t, "masters", "backup", backup)
	named := r.replicasOn(t, r.Workers()...)

	r.run(t, "rm", "-r", "/scratch/removed")
	must.OK(t, writeWhole(bounded(t), cl, "/scratch/overwritten", nil))
	eventually(t, "a segment is compacted", func() bool { return r.metric(t, "compacted_bytes_total") > 0 })
	// The segment of a later file goes as usual, and would go after the others.
	later := content("later", ownSegment)
	must.OK(t, r.Workers()[1].Terminate(waitTimeout)) // it has no segment from before the backup then
	launch(t, r.Workers()[1])
	must.OK(t, writeWhole(bounded(t), r.on(t, 1), "/scratch/later", later))
	r.run(t, "rm", "/scratch/later", "/scratch/compacted")
	eventually(t, "the workers have just what the backup names", func() bool { return slices.Equal(r.replicasOn(t, r.Workers()...), named) })

	master.Kill()
	must.OK(t, master.Wipe())
	r.run(t, "masters", "--config", master.ConfigFile(), "restore", backup)
	launch(t, master)
	r.awaitServing(t)
	r.verifyWithout(t, r.Workers()[:2]...)

	r.run(t, "rm", "-r", "/scratch/removed", "/scratch/compacted", "/scratch/overwritten")
	must.OK(t, master.Terminate(waitTimeout))
	master.Setenv("MILLRACE_MASTER_BACKUP_KEEP=3s")
	launch(t, master)
	r.awaitSpace(t, 0)
}
