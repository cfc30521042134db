package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/disk"
	"millrace/test/harness"
)

func available(t *testing.T, dir string) int64 {
	t.Helper()
	var s unix.Statfs_t
	must.OK(t, unix.Statfs(dir, &s))
	return int64(s.Bavail) * s.Frsize
}

// One file takes the space of one worker after the other.
func TestWritersGetAllSpaceThatDfShows(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Mounts)
	r := startReplicated(t, 1, 3, nil, "copies=1")
	for i, p := range r.Workers() {
		r.ownDisk(t, p, int64(i+1)<<25)
	}
	dir := r.mountOn(t, 0).MountPoint + "/scratch"
	var promised int64
	eventually(t, "df shows the new disks", func() bool { promised = available(t, dir); return promised < 6<<25 })
	// A worker counts as full with 2 MiB left.
	data, f := content("large", promised-8<<20), openFile(t, dir+"/large", os.O_WRONLY|os.O_CREATE)
	must.OK(t, errors.Join(second(f.Write(data)), f.Close()))
	r.files["/scratch/large"] = data
	wantError(t, os.WriteFile(dir+"/more", make([]byte, 16<<20), 0o644), unix.ENOSPC)
	must.OK(t, os.Remove(dir+"/more"))
	r.verify(t)
}

// Two workers have space for all copies. The full one gives up its replicas.
func TestFullPrimaryHandsOver(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Mounts)
	r := startReplicated(t, 1, 3, nil, "copies=2")
	p, cl := r.Workers()[0], r.on(t, 0)
	image := r.ownDisk(t, p, 256<<20)
	r.put(t, cl, "/scratch/before", ownSegment)
	data := content("open", 2*ownSegment)
	w := draft(t, cl, "/scratch/open", client.WriteOptions{}, data[:ownSegment])
	must.OK(t, second(image.Fill()))
	must.OK(t, errors.Join(second(w.Write(data[ownSegment:])), w.Close()))
	r.files["/scratch/open"] = data
	for i := range 20 {
		r.put(t, cl, fmt.Sprint("/scratch/small-", i), 1000)
	}
	must.OK(t, harness.Until(bounded(t), func() error {
		if moved := r.metric(t, "rebalanced_bytes_total"); moved < ownSegment {
			return fmt.Errorf("%.0f bytes were moved", moved)
		}
		return nil
	}))
	r.awaitCopies(t, 2)
	r.verify(t)
}

// The first request of a new client is a commit, which surely has not been made.
func TestAppendIsHandedOver(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Mounts)
	r := startReplicated(t, 1, 2, nil, "copies=1")
	image, other := r.ownDisk(t, r.Workers()[0], 32<<20), r.on(t, 1)
	must.OK(t, writeWhole(bounded(t), other, "/scratch/log", []byte("a")))
	w, err := r.on(t, 0).OpenWriter(t.Context(), "/scratch/log", client.WriteOptions{Keep: true})
	must.OK(t, err)
	defer w.Abort()
	between, err := other.OpenWriter(t.Context(), "/scratch/log", client.WriteOptions{Keep: true})
	must.OK(t, err)
	must.OK(t, errors.Join(second(between.Append([]byte("b"))), between.Close()))
	must.OK(t, second(image.Fill()))
	must.OK(t, errors.Join(second(w.Append([]byte("c"))), w.Close()))
	r.files["/scratch/log"] = []byte("abc")
	r.verify(t)
}

func TestDfWithoutALeader(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 1, 1, nil)
	dir := openFile(t, r.mountOn(t, 0).MountPoint+"/scratch", os.O_RDONLY)
	master := r.Masters()[0]
	var s unix.Statfs_t
	must.OK(t, master.Pause())
	wantError(t, unix.Fstatfs(int(dir.Fd()), &s), unix.EIO)
	must.OK(t, master.Resume())
	must.Eventually(t, "df has an answer", func() bool { return unix.Fstatfs(int(dir.Fd()), &s) == nil })
	must.OK(t, master.Pause())
	if err := errors.Join(unix.Fstatfs(int(dir.Fd()), &s), master.Resume()); err != nil || s.Bavail == 0 {
		t.Errorf("%d blocks are available: %v", s.Bavail, err)
	}
}

// startWithTwoDisks gives the first worker two disks of a size.
func startWithTwoDisks(t *testing.T, workers int, size int64, options ...string) (*replicated, [2]*disk.Image) {
	t.Helper()
	testenv.Require(t, testenv.Mounts)
	n := prepareNative(t, 1, workers, nil)
	p, extra := n.Workers()[0], n.segments+"-extra"
	other, err := p.AddDisk(t.Context(), extra, size)
	must.OK(t, err)
	p.Setenv("MILLRACE_WORKER_EXTRA_DURABLE_DIRS=" + extra)
	r := n.begin(t, options...).replicated()
	return r, [2]*disk.Image{r.ownDisk(t, p, size), other}
}

func TestOneFileFillsTwoDisks(t *testing.T) {
	t.Parallel()
	r, _ := startWithTwoDisks(t, 1, 32<<20)
	r.put(t, r.on(t, 0), "/scratch/large", 40<<20)
	must.OK(t, r.Workers()[0].Terminate(waitTimeout))
	launch(t, r.Workers()[0])
	r.verify(t)
}

func TestWorkerSurvivesOneOfItsDisks(t *testing.T) {
	t.Parallel()
	r, images := startWithTwoDisks(t, 2, 256<<20, "copies=2")
	p, cl := r.Workers()[0], r.on(t, 0)
	onExtra := func() []string {
		files, err := filepath.Glob(images[1].Dir + "/*/*.seg")
		must.OK(t, err)
		return files
	}
	for i := 0; len(onExtra()) == 0 || r.stored(t, p) == 0; i++ {
		r.put(t, cl, fmt.Sprint("/scratch/before-", i), 1<<20)
	}
	data := content("open", 2*ownSegment)
	w := draft(t, cl, "/scratch/open", client.WriteOptions{}, data[:ownSegment])
	must.OK(t, images[1].Cut())
	must.OK(t, errors.Join(second(w.Write(data[ownSegment:])), w.Close()))
	r.files["/scratch/open"] = data
	r.awaitComplaint(t, "durable_dir of worker "+r.id(t, p), "continues with its other disks", images[1].Dir)
	r.put(t, cl, "/scratch/during", ownSegment)
	r.awaitCopies(t, 2) // on the first disk

	must.OK(t, p.Terminate(waitTimeout))
	must.OK(t, images[1].Restore(bounded(t)))
	old := onExtra()
	launch(t, p)
	awaitDeleted(t, old)
	must.OK(t, r.Workers()[1].Terminate(waitTimeout))
	r.verify(t)
}
