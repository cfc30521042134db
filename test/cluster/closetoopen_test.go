package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/s3call"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

func in(p *Process, name string) string { return filepath.Join(p.MountPoint, name) }

func putText(p *Process, name, text string) error {
	return os.WriteFile(in(p, name), []byte(text), 0o644)
}

// shows says whether a file of a mount has a text. The empty one stands for a missing file.
func shows(p *Process, name, want string) error {
	got, err := os.ReadFile(in(p, name))
	if missing := errors.Is(err, os.ErrNotExist); string(got) != want || missing != (want == "") {
		return errors.Join(fmt.Errorf("%s shows %q in %s, want %q", p.Name, got, name, want), err)
	}
	return nil
}

// wantTimeouts requires that the masters have so often given up waiting for a mount.
func (c *Cluster) wantTimeouts(t *testing.T, want int) {
	t.Helper()
	got := 0
	for _, m := range c.Masters() {
		log, err := os.ReadFile(m.LogFile())
		must.OK(t, err)
		got += strings.Count(string(log), "does not confirm invalidations")
	}
	if got != want {
		t.Fatalf("writers have waited %d times in vain, want %d", got, want)
	}
}

// passes writes new versions of a file, each of which the reader has to see at once.
func passes(t *testing.T, writer, reader *Process, name, text string) {
	t.Helper()
	for i := range 10 {
		must.OK(t, putText(writer, name, fmt.Sprint(text, i)))
		must.OK(t, shows(reader, name, fmt.Sprint(text, i)))
	}
}

// holdCopies keeps the copies of renames back, and with them the kernel's lock of their directory.
func (w *writing) holdCopies(t *testing.T, targets ...string) (awaitOne, release func()) {
	t.Helper()
	came, hold := make(chan struct{}, 16), make(chan struct{})
	w.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		if !isCommit(r) || !slices.Contains(targets, path.Base(r.URL.Path)) {
			return testenv.Fault{}
		}
		came <- struct{}{}
		return testenv.Fault{Hold: hold}
	})
	release = sync.OnceFunc(func() { w.proxy.Inject(nil); close(hold) })
	t.Cleanup(release)
	return func() {
		t.Helper()
		select {
		case <-came:
		case <-bounded(t).Done():
			t.Fatal("the copy of a rename never came")
		}
	}, release
}

// TestMountsThatChangeOneDirectory: a mount confirms invalidations, and its opens see them, while
// its kernel has the directory locked.
func TestMountsThatChangeOneDirectory(t *testing.T) {
	t.Parallel()
	w := startWriting(t, 1)
	a, b := w.mount(t), w.mount(t)
	for _, name := range []string{"a", "b", "a.tmp", "b.tmp", "open", "removed"} {
		must.OK(t, errors.Join(putText(a, name, name), shows(a, name, name), shows(b, name, name)))
	}
	must.OK(t, shows(b, "new", ""))
	reader, err := os.Open(in(b, "open"))
	must.OK(t, err)
	defer reader.Close()

	awaitCopy, release := w.holdCopies(t, "a", "b")
	var renames errgroup.Group
	renames.Go(func() error { return os.Rename(in(b, "b.tmp"), in(b, "b")) })
	awaitCopy()
	must.OK(t, errors.Join(putText(a, "new", "made"), putText(a, "open", "replaced"), os.Remove(in(a, "removed"))))
	renames.Go(func() error { return os.Rename(in(a, "a.tmp"), in(a, "a")) })
	awaitCopy()
	var opens errgroup.Group // they begin with the names that the kernel has
	opens.Go(func() error { return shows(b, "new", "made") })
	opens.Go(func() error { return shows(b, "open", "replaced") })
	opens.Go(func() error { return putText(b, "removed", "again") })
	release()
	must.OK(t, errors.Join(renames.Wait(), opens.Wait()))
	must.OK(t, errors.Join(shows(a, "b", "b.tmp"), shows(b, "a", "a.tmp"), shows(a, "b.tmp", ""), shows(a, "removed", "again")))

	var both errgroup.Group
	for here, there := range map[*Process]*Process{a: b, b: a} {
		both.Go(func() (err error) {
			name, tmp := here.Name, here.Name+".tmp"
			for i := 0; i < testmode.Size(4, 50) && err == nil; i++ {
				text := fmt.Sprint(i)
				err = errors.Join(putText(here, tmp, text), shows(there, tmp, text), os.Rename(in(here, tmp), in(here, name)), shows(there, tmp, ""), shows(there, name, text))
				if i%2 == 1 {
					err = errors.Join(err, os.Remove(in(here, name)), shows(there, name, ""))
				}
			}
			return err
		})
	}
	must.OK(t, both.Wait())

	gateway := w.on(t, 0)
	_, err = gateway.Forward(bounded(t), client.S3Request{Op: s3call.CopyObject, Source: "/new", Path: "/a"})
	must.OK(t, errors.Join(err, shows(b, "a", "made")))
	w.wantTimeouts(t, 0)
}

func TestPausedMountDelaysWritersOnce(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	w := startWriting(t, 1)
	a, b := w.mount(t), w.mount(t)
	must.OK(t, errors.Join(os.Mkdir(in(a, "own"), 0o755), os.Mkdir(in(a, "shared"), 0o755)))
	passes(t, a, b, "shared/f", "before")
	must.OK(t, b.Pause())
	defer func() { _ = b.Resume() }() // after a failure
	passes(t, a, a, "own/f", "not held")
	w.wantTimeouts(t, 0)
	passes(t, a, a, "shared/f", "paused")
	w.wantTimeouts(t, 1)

	must.OK(t, b.Resume())
	must.OK(t, harness.Until(bounded(t), func() error { return shows(b, "shared/f", "paused9") }))
	w.run(t, "sync", "/") // which it has confirmed after all that it had missed
	passes(t, a, b, "shared/f", "resumed")

	b.Kill()
	passes(t, a, a, "shared/f", "killed")
	w.wantTimeouts(t, 1)
}

// TestCloseToOpenWithANewLeader: the reader has each answer from the leader before.
func TestCloseToOpenWithANewLeader(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	w := start(t, 3, 1, func(cfg *Config) { roomForDrafts(cfg); defaultTimers(cfg) }).bindBucket(t)
	a, b := w.mount(t), w.mount(t)
	passes(t, a, b, "f", "first")

	leader := w.leader(t)
	leader.Kill()
	passes(t, a, b, "f", "killed")
	launch(t, leader)

	leader = w.leader(t)
	must.OK(t, leader.Terminate(waitTimeout))
	passes(t, b, a, "f", "handed over")
	launch(t, leader)

	leader = w.leader(t)
	must.OK(t, leader.Pause())
	defer func() { must.OK(t, leader.Resume()) }()
	passes(t, a, b, "f", "paused")
	w.wantTimeouts(t, 0)
}
