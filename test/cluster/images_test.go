package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/launch/process"
	"millrace/test/harness"
)

// imagesOf saves the data directories of processes, and returns what starts them on those.
func imagesOf(t *testing.T, all ...*Process) (startOn func(...*Process)) {
	t.Helper()
	dir := t.TempDir()
	for _, p := range all {
		must.OK(t, p.SaveImage(t.Context(), filepath.Join(dir, p.Name)))
	}
	return func(some ...*Process) {
		t.Helper()
		for _, p := range some {
			must.OK(t, p.LoadImage(t.Context(), filepath.Join(dir, p.Name)))
		}
		for _, p := range some {
			must.OK(t, p.Start())
		}
	}
}

func hasAll(text string, parts ...string) error {
	for _, part := range parts {
		if !strings.Contains(text, part) {
			return fmt.Errorf("%q is not in: %s", part, text)
		}
	}
	return nil
}

// awaitComplaint waits until status and doctor both say something.
func (c *Cluster) awaitComplaint(t *testing.T, parts ...string) {
	t.Helper()
	for _, command := range []string{"status", "doctor"} {
		must.OK(t, harness.Until(bounded(t), func() error {
			out, _ := c.Run(t.Context(), command) // doctor fails for a problem
			return hasAll(out, parts...)
		}))
	}
}

// awaitUnready waits until a process says why it is not ready.
func awaitUnready(t *testing.T, p *Process, why string) {
	t.Helper()
	must.OK(t, p.Until(bounded(t), func() error { return hasAll(fmt.Sprint(process.CheckReady(t.Context(), p.HTTP)), why) }))
}

func TestMastersFromAnOldImage(t *testing.T) {
	t.Parallel()
	masters := 1
	if !testing.Short() {
		masters = 3
	}
	r := startReplicated(t, masters, 1, nil)
	all, worker, cl := r.Masters(), r.Workers()[0], r.on(t, 0)
	r.put(t, cl, "/scratch/early", 1000)
	startOld := imagesOf(t, all...)
	r.put(t, cl, "/scratch/later", ownSegment)
	must.OK(t, errors.Join(cl.Close(), worker.Terminate(waitTimeout)))
	startNewest, replicas := imagesOf(t, all...), r.replicasOn(t, worker)

	startOld(all...)
	must.OK(t, worker.Start())
	awaitUnready(t, worker, "old image")
	r.awaitComplaint(t, "old image", "worker "+r.id(t, worker))
	if old, err := r.leader(t).Metric(bounded(t), "millrace_master_old_image"); old != 1 {
		t.Errorf("the metric is %v, %v", old, err)
	}
	r.refuses(t, "masters recover", "ls", "/scratch")

	startNewest(all...)
	must.OK(t, worker.Ready(bounded(t)))
	r.put(t, r.on(t, 0), "/scratch/afterwards", 1000)
	r.verify(t)
	r.checkReplicas(t)

	// Now the newest state is lost, and the operator accepts the image.
	startOld(all...)
	awaitUnready(t, worker, "old image")
	for _, p := range all {
		p.Kill()
	}
	r.run(t, "masters", "--config", all[0].ConfigFile(), "recover", "--yes")
	launch(t, all[0])
	must.OK(t, worker.Ready(bounded(t)))
	delete(r.files, "/scratch/later")
	delete(r.files, "/scratch/afterwards")
	r.put(t, r.on(t, 0), "/scratch/recovered", ownSegment)
	r.verify(t)
	for _, file := range replicas {
		must.OK(t, unix.Access(file, unix.F_OK))
	}
}

// Two masters of three can elect a leader that overwrites the log of the third.
func TestMostMastersFromAnOldImage(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 3, 1, nil)
	cl := r.on(t, 0)
	r.put(t, cl, "/scratch/early", 1000)
	survivor := r.leader(t)
	others := r.Followers(survivor)
	startOld := imagesOf(t, others...)
	r.fill(t, "later")
	must.OK(t, errors.Join(cl.Close(), r.Workers()[0].Terminate(waitTimeout), survivor.Terminate(waitTimeout)))
	startOld(others...)
	must.OK(t, others[0].Ready(bounded(t)))
	r.run(t, "masters", "transfer") // their term is now above the survivor's
	must.OK(t, survivor.Start())
	must.Eventually(t, "the master with the newest state stops", func() bool { return !survivor.Running() })
	must.OK(t, hasAll(survivor.Log(), "old image", "masters recover"))
	for _, p := range others {
		p.Kill()
	}
	r.run(t, "masters", "--config", survivor.ConfigFile(), "recover", "--yes")
	launch(t, survivor)
	launch(t, r.Workers()[0])
	r.verify(t)
}

func TestWorkerFromAnOldImage(t *testing.T) {
	t.Parallel()
	r := startReplicated(t, 1, 2, nil, "copies=2")
	cl, p, image := r.on(t, 0), r.Workers()[1], t.TempDir()
	eventually(t, "a segment grows after the image", func() bool {
		r.put(t, cl, fmt.Sprint("/scratch/early-", len(r.files)), 1000)
		before := r.replicasOn(t, p)
		must.OK(t, harness.CopyDir(t.Context(), r.dirOf(t, p), image))
		r.put(t, cl, fmt.Sprint("/scratch/later-", len(r.files)), 1000)
		return slices.Equal(before, r.replicasOn(t, p))
	})
	must.OK(t, errors.Join(cl.Close(), r.Workers()[0].Terminate(waitTimeout), p.Terminate(waitTimeout)))
	must.OK(t, harness.CopyDir(t.Context(), image, r.dirOf(t, p)))
	launch(t, p)
	r.awaitComplaint(t, "durable_dir of worker "+r.id(t, p), "1 replica is missing, short or damaged")
	launch(t, r.Workers()[0])
	r.awaitCopies(t, 2)
	must.OK(t, r.Workers()[0].Terminate(waitTimeout))
	r.verify(t)
}

func TestClonedWorker(t *testing.T) {
	t.Parallel()
	r := startReplicated(t, 1, 1, nil)
	cl, original := r.on(t, 0), r.Workers()[0]
	r.put(t, cl, "/scratch/early", 1000)
	clone, err := r.Clone(t.Context(), original)
	must.OK(t, err)
	clone.EndWith(t)
	must.OK(t, clone.Start())
	awaitUnready(t, clone, "another worker runs with this ID, at "+original.Address("grpc"))
	r.awaitComplaint(t, "ID of worker "+r.id(t, original), clone.Address("grpc"))
	must.OK(t, original.Terminate(waitTimeout))
	launch(t, original)
	r.put(t, cl, "/scratch/later", 1000)
	r.verify(t)
	awaitUnready(t, clone, "another worker runs with this ID")
}

func TestDurableDiskThatIsNotMounted(t *testing.T) {
	testmode.Long(t)
	testenv.Require(t, testenv.Mounts)
	t.Parallel()
	n := prepareNative(t, 1, 1, nil)
	disk := n.segments + "-disk"
	mount := func() { must.OK(t, unix.Mount(disk, n.segments, "", unix.MS_BIND, "")) }
	must.OK(t, errors.Join(os.Mkdir(disk, 0o700), os.Mkdir(n.segments, 0o700)))
	mount()
	t.Cleanup(func() { _ = unix.Unmount(n.segments, unix.MNT_DETACH) })
	r := n.begin(t).replicated()
	p := r.Workers()[0]
	r.put(t, r.on(t, 0), "/scratch/early", 1000)

	must.OK(t, errors.Join(p.Terminate(waitTimeout), unix.Unmount(n.segments, unix.MNT_DETACH)))
	launch(t, p)
	r.awaitComplaint(t, "durable_dir of worker "+r.id(t, p), "its disk is not mounted at "+n.segments)
	must.OK(t, hasAll(fmt.Sprint(writeWhole(bounded(t), r.on(t, 0), "/scratch/refused", []byte("x"))), "not mounted"))
	if left, err := os.ReadDir(n.segments); len(left) > 0 || err != nil {
		t.Fatalf("below the mount point: %v, %v", left, err)
	}

	mount()
	r.put(t, r.on(t, 0), "/scratch/later", 1000)
	r.verify(t)
}

// A host whose worker can store nothing writes through another one.
func TestPrimaryWithoutItsDisk(t *testing.T) {
	testenv.Require(t, testenv.Mounts)
	t.Parallel()
	r := startReplicated(t, 1, 2, nil, "copies=1")
	cl, dir := r.on(t, 0), r.dirOf(t, r.Workers()[0])
	r.put(t, r.on(t, 1), "/scratch/first", 1000) // with which the cluster uses savepoints
	must.OK(t, errors.Join(os.MkdirAll(dir, 0o700), unix.Mount("none", dir, "tmpfs", unix.MS_RDONLY, "")))
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	r.put(t, cl, "/scratch/small", 1000)
	r.put(t, cl, "/scratch/large", ownSegment)
	r.verify(t)
}
