package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/disk"
	"millrace/test/harness"
)

// stall is how long the writes of an impatient cluster wait for a quorum.
const stall = 10 * time.Second

func impatient(cfg *Config) {
	noticesSilence(cfg)
	cfg.Env = append(cfg.Env, fmt.Sprint("MILLRACE_WORKER_UPLOAD_STALL=", stall))
}

func TestCopiesLoseAWorkerUnderWriters(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	for _, copies := range []int{3, 2} {
		for _, how := range []string{"killed", "paused"} {
			runApart(t, fmt.Sprint(how, "-", copies), func(t *testing.T) {
				startReplicated(t, 1, 3, defaultTimers, fmt.Sprint("copies=", copies)).loseWorker(t, copies, how == "paused")
			})
		}
	}
}

func (r *replicated) loseWorker(t *testing.T, copies int, pause bool) {
	t.Helper()
	lost, cl, near, far := r.Workers()[2], r.on(t, 0), r.mountOn(t, 0).MountPoint, r.mountOn(t, 2).MountPoint
	r.fill(t, "before")
	open := r.openWithSecondary(t, cl, lost)
	goOn, cutOff := startCheckpointers(t, near+"/scratch/near"), startCheckpointers(t, far+"/scratch/far")
	goOn.advance(t)
	cutOff.advance(t)
	name := fmt.Sprint("/scratch/before/2-", ownSegment)
	r.files[name] = content("rewritten", ownSegment)
	rewritten := rewrite(t, far+name, r.files[name])
	if pause {
		must.OK(t, lost.Pause())
	} else {
		lost.Kill()
	}
	began := time.Now()
	for path, f := range open {
		more := content(path+"more", onePut)
		must.OK(t, errors.Join(second(f.Write(more)), f.Close()))
		r.files[path] = append(r.files[path], more...)
	}
	goOn.advance(t)
	t.Logf("those whose primary lives went on after %v", time.Since(began))
	must.OK(t, goOn.stop())

	cutOff.advance(t)
	must.OK(t, errors.Join(rewritten.Close(), cutOff.stop()))
	t.Logf("the others went on after %v", time.Since(began))
	if pause {
		r.awaitExpiry(t)
		must.OK(t, lost.Resume())
	}
	r.adopt(t, goOn)
	r.adopt(t, cutOff)
	r.verify(t)
	if !pause {
		launch(t, lost)
	}
	r.awaitCopies(t, copies)
	r.verifyWithout(t, r.Workers()[:copies-1]...)
}

// openWithSecondary opens and writes files until a worker has a replica of one.
func (r *replicated) openWithSecondary(t *testing.T, cl *client.Client, p *Process) map[string]*client.Writer {
	t.Helper()
	open, dir := map[string]*client.Writer{}, r.dirOf(t, p)
	for i := range 40 {
		path := fmt.Sprint("/scratch/open", i)
		r.files[path] = content(path, ownSegment)
		open[path] = draft(t, cl, path, client.WriteOptions{}, r.files[path])
		var replicas []string
		must.OK(t, harness.Until(bounded(t), func() error {
			if replicas = r.segmentsWith(t, r.files[path]); len(replicas) < 2 {
				return errors.New("no secondary has the bytes")
			}
			return nil
		}))
		if slices.ContainsFunc(replicas, func(file string) bool { return filepath.Dir(file) == dir }) {
			return open
		}
	}
	t.Fatalf("%s is never a secondary", p.Name)
	return nil
}

// TestCopiesOutliveAllDisks loses the disk of each worker and each master, one after the other.
func TestCopiesOutliveAllDisks(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 3, 4, func(cfg *Config) {
		noticesSilence(cfg)
		cfg.Env = append(cfg.Env, "MILLRACE_CLIENT_RETRY_FOR="+waitTimeout.String())
	})
	r.put(t, r.on(t, 0), "/scratch/two-segments", 65<<20)
	for i, lose := range []func(p *Process, dir string){
		func(_ *Process, dir string) { // while it runs
			must.OK(t, os.Rename(dir, filepath.Join(filepath.Dir(r.segments), "gone")))
		},
		func(p *Process, dir string) { // it returns with its ID
			p.Kill()
			must.OK(t, os.RemoveAll(dir))
			launch(t, p)
		},
		func(p *Process, dir string) { // it returns as another one, and is forgotten
			p.Kill()
			must.OK(t, errors.Join(os.RemoveAll(dir), r.Replace(bounded(t), p)))
			delete(r.ids, p)
		},
		func(p *Process, dir string) { // it stays away
			p.Kill()
			must.OK(t, os.RemoveAll(dir))
		},
	} {
		r.fill(t, fmt.Sprint(i))
		p := r.Workers()[i]
		if lose(p, r.dirOf(t, p)); i < len(r.Masters()) {
			master := r.Masters()[i]
			r.run(t, "masters", "transfer", master.Name)
			master.Kill()
			must.OK(t, errors.Join(master.Wipe(), master.Start()))
			must.OK(t, r.Rejoin(bounded(t), master))
		}
		r.verify(t)
		r.awaitCopies(t, 3)
	}
	r.forget(t, r.Workers()[3])
	r.verifyWithout(t, r.Workers()[:2]...)
}

// beginCuttable is begin with a disk for each master and worker.
func (r *replicated) beginCuttable(t *testing.T) (images []*disk.Image) {
	t.Helper()
	for _, p := range r.Masters() {
		images = append(images, cuttable(t, p))
	}
	r.begin(t)
	for _, p := range r.Workers() {
		images = append(images, r.ownDisk(t, p, 1<<30))
	}
	return images
}

// restartAfterCut starts all without their caches, and one worker without its replicas.
func (r *replicated) restartAfterCut(t *testing.T, images []*disk.Image, lost *Process) {
	t.Helper()
	for _, image := range images {
		must.OK(t, image.Restore(bounded(t)))
	}
	for _, p := range r.Workers() {
		must.OK(t, harness.Empty(p.CacheDir()))
	}
	must.OK(t, errors.Join(harness.Empty(r.dirOf(t, lost)), r.Start(bounded(t))))
}

// TestCopiesSurviveAPowerCut cuts the power of all under writers. One disk does not come back.
func TestCopiesSurviveAPowerCut(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Mounts)
	r := prepareNative(t, testmode.Size(1, 3), 3, nil).replicated()
	images := r.beginCuttable(t)
	mount := r.mountOn(t, 0)
	for round, lost := range r.Workers()[:testmode.Size(1, 3)] {
		r.fill(t, fmt.Sprint("files", round))
		c := startCheckpointers(t, fmt.Sprint(mount.MountPoint, "/scratch/", round))
		c.advance(t)
		for _, image := range images {
			must.OK(t, image.Cut())
		}
		for _, p := range slices.Concat(r.Workers(), r.Masters(), []*Process{mount}) {
			p.Kill()
		}
		_ = c.stop() // they were cut off
		r.restartAfterCut(t, images, lost)
		launch(t, mount)
		r.adopt(t, c)
		r.verify(t)
		r.awaitCopies(t, 3)
		r.checkReplicas(t)
	}
}

// flip changes a bit of a replica, where it has these bytes.
func flip(t *testing.T, replica string, data []byte) {
	t.Helper()
	all, err := os.ReadFile(replica)
	must.OK(t, err)
	at := bytes.Index(all, data[:32])
	if at < 0 {
		t.Fatalf("%s does not have the bytes", replica)
	}
	f := openFile(t, replica, os.O_WRONLY)
	must.OK(t, errors.Join(second(f.WriteAt([]byte{all[at] ^ 4}, int64(at))), f.Close()))
}

func TestCopiesWithFlippedBits(t *testing.T) {
	t.Parallel()
	r := startReplicated(t, 1, 3, func(cfg *Config) { cfg.Env = []string{"MILLRACE_CLIENT_READ_RETRY_FOR=10s"} })
	cl := r.on(t, 0)
	r.put(t, cl, "/scratch/f", ownSegment)
	r.put(t, cl, "/scratch/ruined", ownSegment)
	r.awaitCopies(t, 3)

	// Whichever replica is read has a bad record, and each record is good in two.
	data := r.files["/scratch/f"]
	damaged := r.segmentsWith(t, data)
	for i, replica := range damaged {
		flip(t, replica, data[(i+1)<<20:])
	}
	r.verify(t)
	must.Eventually(t, "a damaged replica is deleted", func() bool {
		return slices.ContainsFunc(damaged, func(file string) bool { return !anyExists([]string{file}) })
	})
	r.fsckNames(t, "") // which finds the others
	awaitDeleted(t, damaged)

	data = r.files["/scratch/ruined"]
	for _, replica := range r.segmentsWith(t, data) {
		flip(t, replica, data[1<<20:])
	}
	t.Run("read", func(t *testing.T) {
		testmode.Long(t) // it is retried until its timeout
		r.evict(t)
		wantError(t, second(os.ReadFile(r.mountOn(t, 1).MountPoint+"/scratch/ruined")), unix.EIO)
	})
	r.fsckNames(t, "", "damaged /scratch/ruined")
	r.run(t, "rm", "/scratch/ruined")
	delete(r.files, "/scratch/ruined")
	r.awaitCopies(t, 3)
	r.verifyWithout(t, r.Workers()[:2]...)
}

// TestCopiesFenceAPausedPrimary has it return after its lease, when another host has written its file.
func TestCopiesFenceAPausedPrimary(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 1, 4, defaultTimers)
	paused, near, far := r.Workers()[0], r.on(t, 0), r.on(t, 1)
	r.fill(t, "before")
	r.files["/scratch/synced"] = content("synced", ownSegment)
	synced := draft(t, near, "/scratch/synced", client.WriteOptions{}, r.files["/scratch/synced"])
	must.OK(t, errors.Join(synced.Sync(), second(synced.Write(content("more", ownSegment))), second(synced.ReadAt(make([]byte, 1), ownSegment))))
	late := draft(t, near, "/scratch/f", client.WriteOptions{}, content("late", ownSegment))
	uncommitted := r.segmentsWith(t, content("late", ownSegment))
	must.OK(t, paused.Pause())
	r.awaitExpiry(t)
	r.put(t, far, "/scratch/f", onePut)
	must.OK(t, paused.Resume())
	r.verify(t)
	must.OK(t, errors.Join(synced.Close(), late.Close()))
	r.files["/scratch/synced"] = append(r.files["/scratch/synced"], content("more", ownSegment)...)
	r.files["/scratch/f"] = content("late", ownSegment)
	r.verify(t)
	awaitDeleted(t, uncommitted)
	r.fill(t, "after")
	r.awaitCopies(t, 3)
	r.verifyWithout(t, r.Workers()[1:3]...)
}

func TestCopiesWithoutAQuorum(t *testing.T) {
	testmode.Long(t)
	if ranApart(t) {
		return
	}
	r := startReplicated(t, 1, 3, impatient)
	point, cl, next := r.mountOn(t, 0).MountPoint, r.on(t, 0), content("next", ownSegment)
	r.fill(t, "before")
	r.put(t, cl, "/scratch/f", onePut)
	r.awaitCopies(t, 3)
	f, w := rewrite(t, point+"/scratch/f", next), draft(t, cl, "/scratch/open", client.WriteOptions{}, next)
	for _, p := range r.Workers()[1:] {
		p.Kill()
	}
	var errs [4]error
	var all sync.WaitGroup
	began, ctx := time.Now(), bounded(t)
	for i, write := range []func() error{
		w.Close, func() error { return writeWhole(ctx, cl, "/scratch/small", []byte("small")) },
		f.Close, func() error { return os.WriteFile(point+"/scratch/new", next, 0o644) },
	} {
		all.Go(func() {
			errs[i] = write()
			if time.Since(began) < stall/2 {
				t.Errorf("write %d did not wait: %v", i, errs[i])
			}
		})
	}
	all.Wait()
	for i, path := range []string{"/scratch/open", "/scratch/small"} {
		if wantFailure(t, errs[i], client.ErrUnavailable, path); !strings.Contains(errs[i].Error(), "quorum of workers") {
			t.Errorf("it does not name the cause: %v", errs[i])
		}
		wantError(t, errs[2+i], unix.EIO)
	}
	must.OK(t, os.Mkdir(point+"/scratch/d", 0o755))
	r.verify(t)

	// A write that waits succeeds when the quorum is back.
	r.files["/scratch/waits"] = next
	all.Go(func() { errs[0] = writeWhole(bounded(t), cl, "/scratch/waits", next) })
	launch(t, r.Workers()[1])
	all.Wait()
	must.OK(t, errs[0])
	putFile(t, point+"/scratch/f", next)
	r.files["/scratch/f"] = next
	launch(t, r.Workers()[2])
	r.awaitCopies(t, 3)
	r.verifyWithout(t, r.Workers()[:2]...)
}

// TestCopiesOfAnOpenFileAreWrittenAgain: its only secondary loses what it has synced, and the primary
// is lost right after the close, before any repair.
func TestCopiesOfAnOpenFileAreWrittenAgain(t *testing.T) {
	t.Parallel()
	r := startReplicated(t, 1, 2, noticesSilence, "copies=2")
	data := content("open", block.MaxSegment+ownSegment)
	open := draft(t, r.on(t, 0), "/scratch/open", client.WriteOptions{}, data)
	eventually(t, "both have synced the first segment", func() bool { return r.metric(t, "stored_bytes") > 2*block.MaxSegment })
	must.OK(t, os.Rename(r.dirOf(t, r.Workers()[1]), r.segments+".lost"))
	eventually(t, "the loss is known", func() bool { return r.metric(t, "damaged_replicas_total") > 0 })
	// A savepoint may just have synced the second segment too. Its loss then shows only at its next sync.
	const tail = block.MaxSegment - block.MaxRecord
	must.OK(t, second(open.WriteAt(data[tail:], tail)))
	must.OK(t, open.Close())
	r.Workers()[0].Kill()
	wantPath(t, r.on(t, 1), "/scratch/open", data)
}
