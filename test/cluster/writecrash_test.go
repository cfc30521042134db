package cluster

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/size"
	"millrace/internal/testenv"
	"millrace/test/disk"
	"millrace/test/harness"
)

func TestWritesOutlastEveryProcess(t *testing.T) {
	t.Parallel()
	w := startWriting(t, 1)
	cl, mount := w.on(t, 0), w.mount(t)
	// An answer that came before the bucket's would leave time for the kill.
	w.proxy.Inject(func(r *http.Request, _ string) (f testenv.Fault) {
		if isCommit(r) {
			f.Delay = 200 * time.Millisecond
		}
		return f
	})
	small, large := content("small", onePut), content("large", inParts)
	synced, closed := draft(t, cl, "/sdk-synced", client.WriteOptions{}, small), draft(t, cl, "/sdk-closed", client.WriteOptions{}, large)
	f, err := os.Create(filepath.Join(mount.MountPoint, "mount-synced"))
	must.OK(t, err)
	defer f.Close()
	_, err = f.Write(large)
	must.OK(t, err)
	var all errgroup.Group
	all.Go(synced.Sync)
	all.Go(closed.Close)
	all.Go(f.Sync)
	all.Go(func() error { return os.WriteFile(filepath.Join(mount.MountPoint, "mount-closed"), small, 0o600) })
	must.OK(t, all.Wait())
	for _, p := range []*Process{w.Workers()[0], mount, w.Masters()[0]} {
		p.Kill()
	}
	check := func() {
		for path, want := range map[string][]byte{"/sdk-synced": small, "/sdk-closed": large, "/mount-synced": large, "/mount-closed": small} {
			w.holds(t, path, want)
		}
	}
	check()
	must.OK(t, w.Start(bounded(t)))
	check()
}

func TestWriteCrashLeavesTheOldObject(t *testing.T) {
	t.Parallel()
	w := startWriting(t, 1)
	old := content("old", onePut)
	w.bucket.Put(t, "model", old)
	mount, worker := w.mount(t), w.Workers()[0]
	completing := w.once(t, isCommit, func(r *http.Request) testenv.Fault {
		_, _ = io.Copy(io.Discard, r.Body) // only then does the proxy notice the sender's end
		return testenv.Fault{Hold: make(chan struct{})}
	})
	var writer errgroup.Group
	writer.Go(func() error {
		return os.WriteFile(filepath.Join(mount.MountPoint, "model"), content("new", inParts), 0o600)
	})
	completing()
	mount.Kill()
	worker.Kill()
	if writer.Wait() == nil {
		t.Error("the close succeeded")
	}
	w.holds(t, "/model", old)
	launch(t, worker)
	w.leavesNoUpload(t)
	w.holds(t, "/model", old)
}

// uploading writes data to /model, and returns when the upload of a part has begun.
func (w *writing) uploading(t *testing.T, cl *client.Client, data []byte) *client.Writer {
	t.Helper()
	begun := w.once(t, isPart, func(*http.Request) testenv.Fault { return testenv.Fault{} })
	f := draft(t, cl, "/model", client.WriteOptions{}, data)
	begun()
	return f
}

func TestWriteGoesOnAfterRestarts(t *testing.T) {
	t.Parallel()
	w := startWriting(t, 1)
	const first, second = 18 << 20, 20 << 20
	data, worker, master := content("model", second+5), w.Workers()[0], w.Masters()[0]
	f := w.uploading(t, w.on(t, 0), data[:first])
	worker.Kill()
	launch(t, worker)
	_, err := f.Write(data[first:second])
	must.OK(t, err)
	must.OK(t, worker.Terminate(waitTimeout))
	master.Kill()
	must.OK(t, w.Start(bounded(t)))
	_, err = f.Write(data[second:])
	must.OK(t, err)
	w.holds(t, "/model", nil)
	must.OK(t, f.Close())
	w.holds(t, "/model", data)
	w.leavesNoUpload(t)
}

func TestWriteFailsWithItsWorker(t *testing.T) {
	t.Parallel()
	w := startWriting(t, 2)
	old, lost := content("old", onePut), w.Workers()[0]
	w.bucket.Put(t, "model", old)
	cl := w.on(t, 0, func(cfg *client.Config) { cfg.RetryFor = size.Duration(5 * time.Second) })
	f := w.uploading(t, cl, content("new", inParts))
	lost.Kill()
	wantFailure(t, f.Sync(), client.ErrUnavailable, "/model")
	must.OK(t, writeWhole(bounded(t), w.on(t, 0), "/next", old)) // by the other worker
	w.holds(t, "/next", old)
	launch(t, lost)
	if f.Close() == nil {
		t.Error("the close succeeded after a sync had failed")
	}
	w.leavesNoUpload(t)
	w.holds(t, "/model", old)
}

// A power cut takes what the worker's disk had not synced. The close may fail for that,
// but must not store a file with gaps.
func TestWriteAcrossAPowerCut(t *testing.T) {
	if ranApart(t) {
		return
	}
	c, network := prepareOnHosts(t, 1, 1, func(cfg *Config) { cfg.WorkerTOML = `drafts_capacity = "90MiB"` })
	worker, dir := c.Workers()[0], t.TempDir()
	image := cuttable(t, worker)
	must.OK(t, c.Start(bounded(t)))
	c.addUFS(t, "/", "file://"+dir, nil, "write=through")
	cl, err := c.Client(t.Context(), throughWorkers)
	must.OK(t, err)
	t.Cleanup(func() { _ = cl.Close() })
	old, want := content("old", onePut), content("new", inParts)
	must.OK(t, writeWhole(bounded(t), cl, "/model", old))
	f := draft(t, cl, "/model", client.WriteOptions{}, want)
	must.OK(t, image.Cut())
	worker.Kill()
	must.OK(t, errors.Join(network.Reboot(worker.Name), image.Restore(bounded(t))))
	launch(t, worker)
	if err := f.Close(); err != nil {
		t.Log(err)
		want = old
	}
	got, err := os.ReadFile(filepath.Join(dir, "model"))
	must.OK(t, err)
	if !bytes.Equal(got, want) {
		t.Errorf("the file's %d bytes are not the %d that were confirmed", len(got), len(want))
	}
	must.OK(t, writeWhole(bounded(t), cl, "/next", old))
}

func TestWriteWithoutRoom(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Mounts)
	c := prepare(t, 1, 1, func(cfg *Config) { cfg.Hosts, cfg.Cache, cfg.WorkerTOML = true, "32MiB", `drafts_capacity = "16MiB"` })
	small, err := disk.NewSmall(c.Workers()[0].CacheDir(), 48<<20)
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, small.Close()) })
	must.OK(t, c.Start(bounded(t)))
	w := c.bindBucket(t)
	cl, old, data := w.on(t, 0), content("old", onePut), content("new", 12<<20)
	w.bucket.Put(t, "model", old)

	err = writeWhole(bounded(t), cl, "/model", content("too large", 17<<20))
	wantFailure(t, err, client.ErrNoSpace, "/model")
	must.OK(t, harness.Until(bounded(t), func() error {
		n, err := w.Workers()[0].Metric(t.Context(), "millrace_worker_drafts")
		if err == nil && n > 0 {
			err = errors.New("the refused draft still has its room")
		}
		return err
	}))
	free, err := small.Fill()
	must.OK(t, err)
	wantFailure(t, writeWhole(bounded(t), cl, "/model", data), client.ErrNoSpace, "/model")
	w.holds(t, "/model", old)
	must.OK(t, free())
	for range 2 { // no draft keeps its room
		must.OK(t, writeWhole(bounded(t), cl, "/model", data))
	}
	w.holds(t, "/model", data)
	w.leavesNoUpload(t)
}
