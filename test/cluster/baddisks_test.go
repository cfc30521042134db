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

// startOnMasterDisks gives each master a disk of its own.
func startOnMasterDisks(t *testing.T, masters int) (*replicated, map[*Process]*disk.Image) {
	t.Helper()
	n, images := prepareMasterDisks(t, masters)
	return n.begin(t).replicated(), images
}

func prepareMasterDisks(t *testing.T, masters int) (*native, map[*Process]*disk.Image) {
	t.Helper()
	testenv.Require(t, testenv.Mounts)
	n, images := prepareNative(t, masters, 1, nil), map[*Process]*disk.Image{}
	for _, p := range n.Masters() {
		image, err := p.AddDisk(t.Context(), p.DiskDir(), 128<<20)
		must.OK(t, err)
		images[p] = image
	}
	return n, images
}

func awaitDirectoryUp(t *testing.T, master *Process, want float64) {
	t.Helper()
	must.OK(t, harness.Until(bounded(t), func() error {
		up, err := master.Metric(bounded(t), "millrace_master_directory_up")
		if up != want {
			err = errors.Join(err, fmt.Errorf("directory_up of %s is %v", master.Name, up))
		}
		return err
	}))
}

// The write that finds the disk hanging succeeds.
func TestLeadersDiskHangs(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r, images := startOnMasterDisks(t, 3)
	old, cl := r.leader(t), r.on(t, 0)
	r.put(t, cl, "/scratch/before", 1000)
	must.OK(t, images[old].Hang(t.Context()))
	r.put(t, cl, "/scratch/during", 1000)
	awaitUnready(t, old, "hangs")
	awaitDirectoryUp(t, old, 0)
	r.awaitComplaint(t, "disk of master "+old.Name, old.DataDir()+" hangs")

	must.OK(t, errors.Join(images[old].Resume(), old.Ready(bounded(t))))
	awaitDirectoryUp(t, old, 1)
	must.OK(t, harness.Until(bounded(t), func() error { return second(r.Run(t.Context(), "masters", "transfer", old.Name)) }))
	r.put(t, cl, "/scratch/after", 1000)
	r.verify(t)
}

func TestOnlyMastersDiskHangs(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r, images := startOnMasterDisks(t, 1)
	master, cl := r.Masters()[0], r.on(t, 0)
	r.put(t, cl, "/scratch/before", 1000)
	must.OK(t, images[master].Hang(t.Context()))
	awaitUnready(t, master, "hangs")
	r.awaitComplaint(t, master.DataDir()+" hangs")
	r.refuses(t, "hangs", "ufs", "add", "/other", "file://"+t.TempDir())
	wantPath(t, r.on(t, 0), "/scratch/before", r.files["/scratch/before"])
	must.OK(t, images[master].Resume())
	r.put(t, cl, "/scratch/after", 1000)
	r.verify(t)
}

// fillNearly leaves 1.5 MiB of a file system.
func fillNearly(t *testing.T, dir string) {
	t.Helper()
	f, err := os.Create(filepath.Join(dir, "filler"))
	must.OK(t, err)
	var st unix.Statfs_t
	must.OK(t, unix.Statfs(dir, &st))
	must.OK(t, errors.Join(unix.Fallocate(int(f.Fd()), 0, 0, int64(st.Bavail)*st.Bsize-3<<19), f.Close()))
}

// A disk that is nearly full is better than a full one. Root cannot use all blocks that ext4 calls free.
func TestLeadersDiskFills(t *testing.T) {
	t.Parallel()
	n, images := prepareMasterDisks(t, 3)
	must.OK(t, n.Start(bounded(t)))
	r := n.replicated()
	old := r.leader(t)
	for _, p := range r.Followers(old) {
		fillNearly(t, images[p].Dir)
		awaitDirectoryUp(t, p, 0)
	}
	n.bind(t, "/scratch") // from now on the masters want a write-ahead log
	free, err := images[old].Fill()
	must.OK(t, err)
	must.OK(t, harness.Until(bounded(t), func() error {
		if r.leader(t) == old {
			return errors.New("the master with the full disk leads")
		}
		return nil
	}))
	r.awaitComplaint(t, "disk of master "+old.Name, old.DataDir()+" is full", "is nearly full")
	r.put(t, r.on(t, 0), "/scratch/file", 1000)
	for _, p := range r.Followers(old) {
		if _, err := os.Stat(filepath.Join(p.DataDir(), "raft.wal")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the write-ahead log has taken the last free space of %s: %v", p.Name, err)
		}
	}
	must.OK(t, free())
	awaitDirectoryUp(t, old, 1)
	r.verify(t)
}

// loseDisk takes the disk from the first of three workers, while a file is open on its host. It returns when the other two have all files.
func loseDisk(t *testing.T, lose func(*disk.Image) error, complaint string) (*replicated, *disk.Image) {
	t.Helper()
	testenv.Require(t, testenv.Mounts)
	r := startReplicated(t, 1, 3, nil, "copies=2")
	p, cl := r.Workers()[0], r.on(t, 0)
	image := r.ownDisk(t, p, 256<<20)
	r.put(t, cl, "/scratch/before", ownSegment)
	data := content("open", 2*ownSegment)
	w := draft(t, cl, "/scratch/open", client.WriteOptions{}, data[:ownSegment])
	must.OK(t, lose(image))
	must.OK(t, errors.Join(second(w.Write(data[ownSegment:])), w.Close()))
	r.files["/scratch/open"] = data
	r.awaitComplaint(t, "durable_dir of worker "+r.id(t, p), complaint)
	r.put(t, cl, "/scratch/during", 1000)
	must.OK(t, harness.Until(bounded(t), func() error {
		if have := min(r.stored(t, r.Workers()[1]), r.stored(t, r.Workers()[2])); have < 3*ownSegment {
			return fmt.Errorf("one of the other workers has %d bytes", have)
		}
		return nil
	}))
	return r, image
}

func TestWorkersDiskDies(t *testing.T) {
	t.Parallel()
	r, _ := loseDisk(t, (*disk.Image).Cut, "fails")
	r.verify(t)
}

func TestOpenFilesOutliveTheDiskOfTheirPrimary(t *testing.T) {
	testmode.Long(t)
	testenv.Require(t, testenv.Mounts)
	t.Parallel()
	r := startReplicated(t, 1, 4, nil)
	image := r.ownDisk(t, r.Workers()[0], 1<<30)
	r.outliveInMount(t, func() { must.OK(t, image.Cut()) })
	r.verify(t)
}

func TestWorkersDiskHangs(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r, image := loseDisk(t, func(m *disk.Image) error { return m.Hang(t.Context()) }, "hangs")
	must.OK(t, image.Resume())
	must.OK(t, harness.Until(bounded(t), func() error {
		if up := r.metric(t, "directory_up"); up != 3 {
			return fmt.Errorf("%v directories are up", up)
		}
		return nil
	}))
	r.put(t, r.on(t, 0), "/scratch/after", 1000)
	r.awaitCopies(t, 2)
	r.verify(t)
}

// The only copy is rescued from a disk that can still be read.
func TestOnlyCopyOnADiskThatHangs(t *testing.T) {
	testmode.Long(t)
	testenv.Require(t, testenv.Mounts)
	t.Parallel()
	r := startReplicated(t, 1, 2, nil, "copies=1")
	p := r.Workers()[0]
	image := r.ownDisk(t, p, 256<<20)
	r.put(t, r.on(t, 0), "/scratch/file", ownSegment)
	must.OK(t, image.Hang(t.Context()))
	must.OK(t, harness.Until(bounded(t), func() error {
		if r.stored(t, r.Workers()[1]) < ownSegment {
			return errors.New("the other worker has no copy")
		}
		if n := r.metric(t, "unavailable_bytes"); n > 0 {
			return fmt.Errorf("%v bytes are unavailable", n)
		}
		return nil
	}))
	must.OK(t, errors.Join(p.Pause(), image.Resume()))
	p.Kill()
	r.verify(t)
}
