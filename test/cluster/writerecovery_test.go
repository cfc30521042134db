package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/harness"
)

// refuse answers the requests that would make an object with 403.
func (w *writing) refuse() {
	w.proxy.Inject(func(r *http.Request, _ string) (f testenv.Fault) {
		if isCommit(r) {
			f = answer(403, "AccessDenied")(r)
		}
		return f
	})
}

// unstored returns the IDs in the recovery directories by their paths, when it has these.
func (w *writing) unstored(t *testing.T, paths ...string) map[string]string {
	t.Helper()
	ids := make(map[string]string)
	must.OK(t, harness.Until(bounded(t), func() error {
		var files []client.RecoveryFile
		out, err := w.Run(t.Context(), "recovery", "ls", "-o", "json")
		if err := errors.Join(err, json.Unmarshal([]byte(out), &files)); err != nil {
			return err
		}
		var got []string
		for _, f := range files {
			ids[f.Path], got = f.ID, append(got, f.Path)
		}
		if slices.Sort(got); !slices.Equal(got, paths) {
			return fmt.Errorf("the recovery directories have %q, want %q", got, paths)
		}
		return nil
	}))
	return ids
}

func TestWhatAShellCouldNotStoreIsRecovered(t *testing.T) {
	t.Parallel()
	w := startWriting(t, 1)
	w.bucket.Put(t, "results", []byte("1\n"))
	mount, worker := w.mount(t), w.Workers()[0]
	w.refuse()
	shell := exec.CommandContext(t.Context(), "sh", "-ec", `cd "$0"; echo a day >job.log; echo 3 >>results; echo x >unwanted`, mount.MountPoint)
	must.OK(t, shell.Run()) // it does not look at close
	ids := w.unstored(t, "/job.log", "/results", "/unwanted")
	worker.Kill()
	launch(t, worker)
	w.unstored(t, "/job.log", "/results", "/unwanted")

	doctor, err := w.Run(t.Context(), "doctor")
	log, _ := os.ReadFile(worker.LogFile())
	for name, text := range map[string]string{"status": w.run(t, "status"), "doctor": fmt.Sprint(doctor, err), "the log": string(log)} {
		if !strings.Contains(text, "/job.log") || !strings.Contains(text, ids["/job.log"]) || !strings.Contains(text, "AccessDenied") {
			t.Errorf("%s does not name the file and the cause:\n%s", name, text)
		}
	}
	if n, err := worker.Metric(t.Context(), "millrace_worker_recovery_files"); n != 3 {
		t.Errorf("the metric says %v (%v)", n, err)
	}
	if got := w.run(t, "recovery", "cat", ids["/job.log"], ids["/results"]); got != "a day\n3\n" {
		t.Errorf("cat prints %q", got)
	}
	if _, err := w.Run(t.Context(), "recovery", "store", ids["/job.log"]); err == nil {
		t.Error("it was stored in a bucket that refuses it")
	}

	w.proxy.Inject(nil)
	w.bucket.Put(t, "results", []byte("1\n2\n"))
	w.run(t, "recovery", "discard", ids["/unwanted"])
	w.run(t, "recovery", "store", "--all")
	w.unstored(t)
	w.holds(t, "/job.log", []byte("a day\n"))
	w.holds(t, "/results", []byte("1\n2\n3\n"))
	w.holds(t, "/unwanted", nil)
}

func TestOutputOfAnOutageIsStoredAfterIt(t *testing.T) {
	t.Parallel()
	w := start(t, 1, 1, func(cfg *Config) {
		roomForDrafts(cfg)
		// For the outage alone: on a busy machine, a healthy upload can stall for as long.
		cfg.Env = append(cfg.Env, "MILLRACE_WORKER_UPLOAD_STALL=1s")
	}).bindBucket(t)
	w.bucket.Put(t, "results", []byte("1\n"))
	cl := w.on(t, 0)
	var all []*client.Writer
	for _, f := range []struct {
		path, text string
		o          client.WriteOptions
	}{
		{"/twice", "old", client.WriteOptions{}},
		{"/twice", "new", client.WriteOptions{}},
		{"/taken", "ours", client.WriteOptions{}},
		{"/lock", "pid", client.WriteOptions{Exclusive: true}},
		{"/results", "2\n", client.WriteOptions{Keep: true}},
	} {
		f.o.Recover = true
		all = append(all, draft(t, cl, f.path, f.o, []byte(f.text)))
	}
	// The worker's probe of the server passes, so that the commits themselves are cut off.
	w.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		return testenv.Fault{Disconnect: !isProbe(r)}
	})
	wantFailure(t, all[0].Close(), client.ErrUnavailable, "/twice")
	var closes errgroup.Group
	for _, f := range all[1:] {
		closes.Go(f.Close)
	}
	wantError(t, closes.Wait(), client.ErrUnavailable)
	w.Workers()[0].Kill()
	w.Workers()[0].Setenv("MILLRACE_WORKER_UPLOAD_STALL=1m")
	launch(t, w.Workers()[0])
	w.bucket.Put(t, "taken", []byte("theirs"))
	w.proxy.Inject(nil)
	eventually(t, "the rest expires", func() bool {
		files, err := cl.RecoveryFiles(bounded(t))
		return err == nil && len(files) == 3 && !slices.ContainsFunc(files, func(f client.RecoveryFile) bool { return f.Until.IsZero() })
	})
	w.unstored(t, "/lock", "/taken", "/twice")
	for path, want := range map[string][]byte{"/twice": []byte("new"), "/taken": []byte("theirs"), "/lock": nil, "/results": []byte("1\n2\n")} {
		w.holds(t, path, want)
	}
}

func TestOpenFilesOfAStoppedMountAreRecovered(t *testing.T) {
	t.Parallel()
	w := start(t, 1, 1, func(cfg *Config) {
		roomForDrafts(cfg)
		cfg.Env = append(cfg.Env, "MILLRACE_FUSE_UNMOUNT_TIMEOUT=100ms")
	}).bindBucket(t)
	mount := w.mount(t)
	files := map[string][]byte{"/large": content("large", inParts), "/removed": []byte("x"), "/small": []byte("a day\n")}
	for path, data := range files {
		f, err := os.Create(filepath.Join(mount.MountPoint, path))
		must.OK(t, err)
		t.Cleanup(func() { _ = f.Close() })
		_, err = f.Write(data)
		must.OK(t, err)
	}
	must.OK(t, os.Remove(filepath.Join(mount.MountPoint, "removed")))
	must.OK(t, mount.Terminate(waitTimeout))
	w.unstored(t, "/large", "/small")
	w.holds(t, "/small", nil)
	w.run(t, "recovery", "store", "--all")
	files["/removed"] = nil
	for path, data := range files {
		w.holds(t, path, data)
	}
	w.leavesNoUpload(t)
}

func TestRecoveryOutlastsTheBinding(t *testing.T) {
	t.Parallel()
	c, dir := start(t, 1, 1, roomForDrafts), t.TempDir()
	bind := func(dir string) {
		c.addUFS(t, "/out", "file://"+dir, nil, "write=through")
	}
	bind(t.TempDir())
	w := &writing{Cluster: c}
	f := draft(t, w.on(t, 0), "/out/secret", client.WriteOptions{Recover: true, Attr: client.AttrChange{Mode: new(uint32(0o600))}}, []byte("key"))
	c.run(t, "ufs", "rm", "/out")
	bind(dir)
	wantFailure(t, f.Close(), client.ErrStale, "/out/secret")
	w.unstored(t, "/out/secret")
	c.run(t, "recovery", "store", "--all")
	if info, err := os.Stat(filepath.Join(dir, "secret")); err != nil || info.Mode() != 0o600 || info.Size() != 3 {
		t.Errorf("the file is %v (%v)", info, err)
	}
}

// The outage lasts for more requests than the store makes attempts by itself.
func writesWaitForS3(t *testing.T, w *writing) {
	var all errgroup.Group
	cl, files := w.on(t, 0), map[string][]byte{"/small": content("small", onePut), "/large": content("large", inParts)}
	root, err := cl.Stat(t.Context(), "/", client.StatOptions{})
	must.OK(t, err)
	var requests atomic.Int64
	w.proxy.Inject(func(_ *http.Request, op string) testenv.Fault {
		return testenv.Fault{Disconnect: op == testenv.OpPut && requests.Add(1) <= 12}
	})
	for path, data := range files {
		all.Go(func() error { return writeWith(bounded(t), cl, path, client.WriteOptions{MissingIn: root}, data) })
	}
	must.OK(t, all.Wait())
	for path, data := range files {
		w.holds(t, path, data)
	}
}

func appendsOfTwoMountsAllArrive(t *testing.T, w *writing) {
	mounts := []*Process{w.mount(t), w.mount(t)}
	for path, old := range map[string][]byte{"/new": nil, "/large": content("large", inParts)} {
		if old != nil {
			must.OK(t, writeWhole(bounded(t), w.on(t, 0), path, old))
		}
		want := old
		for round := range 2 {
			var files []*os.File
			for i, m := range mounts {
				f, err := os.OpenFile(filepath.Join(m.MountPoint, path), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
				must.OK(t, err)
				line := fmt.Appendf(nil, "round %d of mount %d\n", round, i)
				_, err = f.Write(line)
				must.OK(t, err)
				files, want = append(files, f), append(want, line...)
			}
			must.OK(t, errors.Join(files[0].Close(), files[1].Close()))
			w.holds(t, path, want)
			if got, err := os.ReadFile(files[1].Name()); !slices.Equal(got, want) {
				t.Fatalf("the mount that lost the race shows %d of %d bytes (%v)", len(got), len(want), err)
			}
		}
	}
	w.leavesNoUpload(t)
}

func TestFileLargerThanTheDrafts(t *testing.T) {
	t.Parallel()
	w := start(t, 1, 1, func(cfg *Config) { cfg.Hosts, cfg.WorkerTOML = true, `drafts_capacity = "36MiB"` }).bindBucket(t)
	cl, worker, data := w.on(t, 0), w.Workers()[0], content("model", 68<<20+1)
	begin := func(path string, n int) *client.Writer {
		return draft(t, cl, path, client.WriteOptions{Recover: true}, data[:n])
	}

	// The worker is restarted, the header is written last, and the first close is refused.
	f := begin("/model", 52<<20)
	worker.Kill()
	launch(t, worker)
	_, err := f.Write(data[52<<20:])
	must.OK(t, err)
	_, err = f.WriteAt(data[:copy(data, "header")], 0)
	must.OK(t, err)
	w.refuse()
	wantFailure(t, f.Close(), client.ErrPermission, "/model")
	w.proxy.Inject(nil)
	w.run(t, "recovery", "store", "--all")
	w.holds(t, "/model", data)

	f = begin("/changed", 42<<20)
	_, err = f.WriteAt([]byte("too late"), 20<<20)
	err = errors.Join(err, f.Close())
	if wantFailure(t, err, client.ErrNoSpace, "/changed"); !strings.Contains(err.Error(), "needed again") {
		t.Error("the error does not tell why")
	}
	w.run(t, "recovery", "discard", "--all")
	w.holds(t, "/changed", nil)
	w.leavesNoUpload(t)
}
