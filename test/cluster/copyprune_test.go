package cluster

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// The cases of TestCopyJobs about what a copy removes and leaves out.

// fails runs a job that must fail for these names.
func (c *copying) fails(t *testing.T, job client.Copy, reason string, names ...string) client.Job {
	t.Helper()
	j, failed := c.try(t, job)
	wantFailed(t, j, failed, reason, names...)
	return j
}

// holdPut starts a job, and returns when that uploads a key with this suffix. The upload waits for release.
func (b between) holdPut(t *testing.T, job client.Copy, suffix string) (id string, release func()) {
	t.Helper()
	var arrived atomic.Bool
	hold := make(chan struct{})
	b.to.proxy.Inject(func(r *http.Request, op string) (f testenv.Fault) {
		if op == testenv.OpPut && strings.HasSuffix(r.URL.Path, suffix) {
			arrived.Store(true)
			f.Hold = hold
		}
		return f
	})
	id, err := b.cl.StartCopy(bounded(t), job)
	must.OK(t, err)
	must.Eventually(t, "the upload begins", arrived.Load)
	return id, func() { close(hold) }
}

// localTree makes files that have their names as contents, and binds their directory.
func (c *copying) localTree(t *testing.T, at, write string, names ...string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range names {
		must.OK(t, os.MkdirAll(filepath.Dir(dir+"/"+name), 0o755))
		putFile(t, dir+"/"+name, []byte(name))
	}
	c.bindURI(t, at, "file://"+dir, write, nil)
	return dir
}

func pruneRespectsFilters(t *testing.T, b between) {
	b.from.fill(t, "new")
	b.to.fill(t, "old", "too/large")
	job := mirrorOf(b.src, b.dst)
	job.Options.OlderThan = time.Hour
	b.copy(t, job)
	b.wantNames(t, b.dst, "old", "too/large")
	b.to.Put(t, "too/large", make([]byte, 1<<20))
	job.Options.OlderThan, job.Options.MaxSize = 0, 1<<19
	b.copy(t, job)
	b.wantNames(t, b.dst, "new", "too/large")
}

func pruneGuards(t *testing.T, b between) {
	job := mirrorOf(b.src, b.dst)
	b.to.fill(t, "draft/1", "draft/2")
	b.from.Put(t, "unmounted/", nil)
	b.fails(t, job, "it has no file", b.dst)

	// The directory stays although a file wants its name.
	b.from.fill(t, "draft", "final/1")
	mend := b.to.refuse(func(_ *http.Request, op string) bool { return op == testenv.OpPut })
	j := b.fails(t, job, "AccessDenied", b.src+"/draft", b.src+"/final/1", b.dst)
	b.wantNames(t, b.dst, "draft/1", "draft/2")
	mend()

	// A retry does not copy what is new, which may be an old file under another name.
	b.from.fill(t, "final/2")
	id, err := b.cl.RetryJob(bounded(t), j.ID)
	must.OK(t, err)
	j, failed := await(t, b.cl, id, nil)
	wantFailed(t, j, failed, "final/2 was not copied", b.src+"/draft", b.dst)

	job.MaxDelete = new(int64(1))
	b.fails(t, job, "lacks 2 files, and --max-delete is 1", b.src+"/draft", b.dst)
	b.wantNames(t, b.dst, "draft/1", "draft/2", "final/1", "final/2")
	job.MaxDelete = new(int64(2))
	wantSums(t, b.copy(t, job), client.JobSums{Loaded: 1, AlreadyCached: 2, Removed: 2})
	b.wantNames(t, b.dst, "draft", "final/1", "final/2")
}

func pruneAfterRename(t *testing.T, b between) {
	job := mirrorOf("/scratch/renamed", b.dst)
	b.put(t, job.Source+"/draft/1")
	b.symlink(t, job.Source+"/draft/link", "1")
	b.copy(t, job)
	b.to.fill(t, "gone", "returns")
	b.put(t, job.Source+"/video")
	id, release := b.holdPut(t, job, "video")
	b.run(t, "mv", job.Source+"/draft", job.Source+"/final")
	b.put(t, job.Source+"/returns")
	release()
	j, _ := await(t, b.cl, id, nil)
	wantSums(t, j.Files, client.JobSums{Loaded: 1, AlreadyCached: 1, Removed: 1})
	b.wantNames(t, b.dst, "draft/1", "returns", "video")
	b.copy(t, copyOf(b.dst+"/draft", "/scratch/renamed-back"))
	b.wantModes(t, "/scratch/renamed-back", map[string]string{"link": "1"})
}

func pruneUnderRotation(t *testing.T, b between) {
	var step atomic.Int64
	name := func(step int64) string { return fmt.Sprint("step-", step) }
	b.to.fill(t, name(0))
	b.from.fill(t, name(step.Add(1)))
	b.from.proxy.Inject(func(r *http.Request, op string) (f testenv.Fault) {
		if now := step.Load(); op == testenv.OpGet && strings.HasSuffix(r.URL.Path, name(now)) && now < 6 {
			b.from.fill(t, name(step.Add(1)))
			b.from.Delete(t, name(now))
		}
		return f
	})
	b.fails(t, mirrorOf(b.src, b.dst), "faster than they are copied", b.dst)
	b.wantNames(t, b.dst, name(0))
	wantSums(t, b.copy(t, mirrorOf(b.src, b.dst)), client.JobSums{Loaded: 1, Gone: 1, Removed: 1})
	b.wantNames(t, b.dst, name(6))
}

func copyWithBackupDir(t *testing.T, b between) {
	roots := []string{b.dst, "/scratch/backups", "/backups/local", "/backups/back"}
	b.localTree(t, roots[2], "through")
	b.bindCloud(t, roots[3], b.from, "back")
	for i, root := range roots[:testmode.Size(1, len(roots))] {
		src := fmt.Sprint("/scratch/backed-up/", i)
		job := mirrorOf(src, root+"/now")
		job.BackupDir = root + "/old"
		b.put(t, src+"/changes", src+"/d/e/goes", src+"/same", src+"/turns")
		b.chmod(t, src+"/d", 0o700)
		b.copy(t, job)
		b.run(t, "rm", "-r", src+"/d", src+"/turns")
		b.put(t, src+"/turns/dir")
		before := content(src+"/changes", 1000)
		for _, removed := range []int64{1, 0} {
			next := content(fmt.Sprint(removed), 1000)
			must.OK(t, writeWhole(bounded(t), b.cl, src+"/changes", next))
			wantSums(t, b.copy(t, job), client.JobSums{Loaded: 1 + removed, AlreadyCached: 2 - removed, Removed: removed})
			b.wantNames(t, job.Target, "changes", "same", "turns/dir")
			b.wantNames(t, job.BackupDir, "changes", "d/e/goes", "turns")
			if got := b.run(t, "cat", job.BackupDir+"/changes", job.Target+"/changes"); got != string(before)+string(next) {
				t.Errorf("%s lacks the last two versions", root)
			}
			before = next
		}
		if root != b.dst {
			b.wantModes(t, job.BackupDir, map[string]string{"d": "700"})
		}
	}
	for dir, want := range map[string]string{b.dst + "/old": "must be beside", "/scratch/backups/now/old": "must be beside", "/scratch/backed-up/0/old": "one is inside the other"} {
		job := copyOf("/scratch/backed-up/0", "/scratch/backups/now")
		job.BackupDir = dir
		if _, err := b.cl.StartCopy(bounded(t), job); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the backup directory %s: %v, want %q", dir, err, want)
		}
	}
}

// A bucket has links only in its manifest.
func backupDirKeepsLinks(t *testing.T, b between) {
	const src = "/scratch/linked"
	job := mirrorOf(src, b.dst+"/now")
	job.BackupDir = b.dst + "/old"
	b.put(t, src+"/f", src+"/d/f", src+"/was-file")
	link := func(name, target string) {
		_ = b.cl.Remove(bounded(t), src+"/"+name, client.RemoveOptions{}) // it may be missing
		must.OK(t, second(b.cl.Symlink(bounded(t), src+"/"+name, target, client.AttrChange{})))
	}
	for _, name := range []string{"changes", "d/goes", "stays", "turns"} {
		link(name, "f")
	}
	b.copy(t, job)
	link("changes", "d/f")
	link("was-file", "f")
	b.run(t, "rm", src+"/d/goes", src+"/turns")
	b.put(t, src+"/turns")
	b.copy(t, job)
	b.run(t, "rm", src+"/was-file")
	b.copy(t, job)

	b.copy(t, copyOf(job.BackupDir, "/scratch/links-again"))
	for name, want := range map[string]string{"changes": "f", "d/goes": "f", "turns": "f", "was-file": "f", "stays": ""} {
		var got string
		if e, err := b.cl.Stat(bounded(t), "/scratch/links-again/"+name, client.StatOptions{}); err == nil {
			got = e.Attr.Link
		}
		if got != want {
			t.Errorf("the backup of %s leads to %q, want %q", name, got, want)
		}
	}
}

func copyOntoItself(t *testing.T, b between) {
	const refusal = "one is inside the other"
	b.to.fill(t, "data/v2/a")
	b.bindURI(t, "/aliases/direct", b.to.URI("data"), "read-only", b.to.S3.Options(t)) // not through the proxy
	b.refuses(t, refusal, "copy", "/aliases/direct/v2", b.dst+"/data", "--delete")
	b.refuses(t, refusal, "copy", "/aliases/direct", b.dst+"/data/new", "--delete")
	b.wantNames(t, b.dst, "data/v2/a")

	dir := b.localTree(t, "/aliases/rw", "through", "data/v2/a", "project/b")
	putFile(t, dir+"/data/v2/a", make([]byte, 1000))
	must.OK(t, os.Symlink("../data/v2", dir+"/project/current"))
	b.bindURI(t, "/aliases/ro", "file://"+dir, "read-only", nil)
	b.refuses(t, refusal, "copy", "/aliases/ro/project/current", "/aliases/rw/data")
	job := mirrorOf("/aliases/ro/project", "/aliases/rw/data")
	job.Options.MinSize, job.Options.Exclude = 1000, []string{"/aliases/ro/project/current/a"} // new files would have to become stable first
	b.fails(t, job, "is the same file as /aliases/ro/project/current/a", job.Target)
	wantFile(t, dir+"/data/v2/a", make([]byte, 1000))
}

func copyOmissions(t *testing.T, b between) {
	// A link that cannot be followed, in place of a directory that the copy has.
	must.OK(t, os.Symlink(t.TempDir(), b.localTree(t, "/omissions/local", "read-only", "readme")+"/images"))
	b.to.fill(t, "link/images/a")
	job := mirrorOf("/omissions/local", b.dst+"/link")
	job.Options.MinSize = 1000
	b.fails(t, job, "cannot be followed", job.Source+"/images")
	job.Options.Exclude = []string{"images"}
	b.copy(t, job)
	b.wantNames(t, job.Target, "images/a")

	// A snapshot fails by name, and the copy that another job has made of it stays.
	job = mirrorOf("/scratch/omissions", b.dst+"/all")
	b.put(t, job.Source+"/a")
	b.snapshot(t, b.cl, job.Source, job.Source+"/v1", client.SnapshotOptions{})
	b.copy(t, copyOf(job.Source+"/v1", job.Target+"/v1"))
	b.fails(t, job, "it is a snapshot", job.Source+"/v1")
	job.Options.Include = []string{"a"}
	b.fails(t, job, "it is a snapshot", job.Source+"/v1")

	// One that a schedule has made of the source is only named.
	job.Options.Include, job.Options.Exclude = nil, []string{"v1"}
	scheduled := b.snapshot(t, b.cl, job.Source, job.Source+"/old", client.SnapshotOptions{Every: "@every 24h"}).Path
	if j, named := b.try(t, job); j.State != client.JobSucceeded || j.LeftOut != 1 || !slices.Equal(named, []string{scheduled}) {
		t.Errorf("the job names %q: %+v", named, j)
	}
	b.fails(t, copyOf(job.Source+"/old", b.dst+"/old"), "it is a snapshot", scheduled)

	// This server takes names that it cannot list.
	job.Options.Exclude = []string{"v1", "old/**"}
	b.put(t, job.Source+"/bell\a", job.Source+"/line\nbreak")
	b.fails(t, job, "cannot list this name", job.Source+"/bell\a")
	b.put(t, "/scratch/archive/caf\xe9", "/scratch/archive/\xe9t\xe9/f")
	b.fails(t, copyOf("/scratch/archive", job.Target), "not UTF-8", "/scratch/archive/caf\xe9", "/scratch/archive/\xe9t\xe9")
	b.wantNames(t, job.Target, "a", "line\nbreak", "v1/"+manifestName, "v1/a")
	b.from.fill(t, "caf\xe9")
	b.fails(t, copyOf(b.src, "/scratch/latin1"), "not UTF-8", b.src+"/caf\uFFFD")
}

// TestCopyToABucketOfTheSameName has two servers, which only a probe tells from two addresses of one.
func TestCopyToABucketOfTheSameName(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	c, from := startCopying(t, 1, 1, nil), newCloud(t, testenv.StartS3(t), "data")
	from.fill(t, "a")
	c.bindCloud(t, "/from", from, "read-only")
	c.bindCloud(t, "/to", newCloud(t, testenv.StartS3(t), "data"), "through")
	wantSums(t, c.copy(t, mirrorOf("/from", "/to")), client.JobSums{Loaded: 1})
	c.wantNames(t, "/to", "a")
}
