package cluster

import (
	"fmt"
	"os"
	"slices"
	"testing"

	"millrace/block"
	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// inlineBytes returns how many bytes of a file only the masters have.
func inlineBytes(t *testing.T, cl *client.Client, path string) int64 {
	t.Helper()
	copies, err := cl.Copies(bounded(t), path)
	must.OK(t, err)
	return copies.InlineBytes
}

// awaitMoved waits until the workers have all bytes of the files.
func (r *replicated) awaitMoved(t *testing.T, cl *client.Client) {
	t.Helper()
	for path, data := range r.files {
		if len(data) <= block.MaxInline {
			eventually(t, "the workers have "+path, func() bool { return inlineBytes(t, cl, path) == 0 })
		}
	}
}

// putInline writes small files into a directory until one of them is seen on the masters, and returns that.
func (r *replicated) putInline(t *testing.T, cl *client.Client, dir string) (path string) {
	t.Helper()
	eventually(t, "a small file is inline", func() bool {
		path = fmt.Sprint(dir, "/small-", len(r.files))
		r.put(t, cl, path, block.MaxInline)
		return inlineBytes(t, cl, path) == block.MaxInline
	})
	return path
}

// TestInlineBytesOutliveTheirWorkerAndLeader kills both while nobody else takes the bytes. The others then make all copies.
func TestInlineBytesOutliveTheirWorkerAndLeader(t *testing.T) {
	t.Parallel()
	r := startReplicated(t, 3, 4, nil)
	cl, mount := r.on(t, 0), r.mountOn(t, 0)
	r.putInline(t, cl, "/scratch")
	leader, writer := r.leader(t), r.Workers()[0]
	for _, p := range r.Workers()[1:] { // so that nothing can be moved
		must.OK(t, p.Pause())
	}
	log := openFile(t, in(mount, "scratch/log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND)
	for i := range 20 { // more than one answer of the leader has
		line := content(fmt.Sprint(i), block.MaxInline)
		must.OK(t, second(log.Write(line)))
		must.OK(t, log.Sync())
		r.files["/scratch/log"] = append(r.files["/scratch/log"], line...)
	}
	must.OK(t, log.Close())
	if n := inlineBytes(t, cl, "/scratch/log"); n != 20*block.MaxInline {
		t.Fatalf("the masters have %d bytes of the log, want all", n)
	}
	eventually(t, "the log counts as two copies", func() bool {
		copies, err := cl.Copies(bounded(t), "/scratch/log")
		return err == nil && copies.Usable == 2 && r.metric(t, "degraded_bytes") >= 20*block.MaxInline
	})
	writer.Kill()
	leader.Kill()
	for _, p := range r.Workers()[1:] {
		must.OK(t, p.Resume())
	}
	cl = r.on(t, 1)
	eventually(t, "the workers have the log", func() bool { return inlineBytes(t, cl, "/scratch/log") == 0 })
	r.awaitMoved(t, cl)
	launch(t, writer)
	r.awaitCopies(t, 3)
	r.verify(t)
}

// TestOneMasterTakesNoInlineBytesOfReplicatedFiles has two under-stores, of which one needs no more than its disk.
func TestOneMasterTakesNoInlineBytesOfReplicatedFiles(t *testing.T) {
	t.Parallel()
	r := startReplicated(t, 1, 2, nil, "copies=2")
	r.bind(t, "/single", "copies=1")
	cl := r.on(t, 0)
	r.putInline(t, cl, "/single")
	for i := range 10 {
		path := fmt.Sprint("/scratch/", i)
		r.put(t, cl, path, 100)
		if n := inlineBytes(t, cl, path); n > 0 {
			t.Fatalf("the only master has %d bytes of %s, which should be on two workers", n, path)
		}
	}
}

// TestInlineBytesSurviveAPowerCut has some that were moved, and some that were not. The writer's disk does not come back.
func TestInlineBytesSurviveAPowerCut(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	testenv.Require(t, testenv.Mounts)
	r := prepareNative(t, 3, 3, nil).replicated()
	images := r.beginCuttable(t)
	cl := r.on(t, 0)
	r.putInline(t, cl, "/scratch")
	r.awaitMoved(t, cl)
	for _, p := range r.Workers()[1:] {
		must.OK(t, p.Pause())
	}
	r.putInline(t, cl, "/scratch")
	for _, image := range images {
		must.OK(t, image.Cut())
	}
	for _, p := range slices.Concat(r.Workers(), r.Masters()) {
		p.Kill()
	}
	r.restartAfterCut(t, images, r.Workers()[0])
	r.verify(t)
	r.awaitMoved(t, r.on(t, 0))
	r.awaitCopies(t, 3)
	r.checkReplicas(t)
}
