package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

// TestCopyAndLoseTheCluster carries out the recipe of docs/copies.md.
func TestCopyAndLoseTheCluster(t *testing.T) {
	t.Parallel()
	second, old := newCloud(t, testenv.StartS3(t), "second"), startCopying(t, 1, 1, nil)
	root := old.mountOn(t, 0).MountPoint + "/scratch"
	richTree(t, root)
	old.bindCloud(t, "/backup", second, "through")
	before := cached(t, old.cl)
	old.run(t, "copy", "/scratch", "/backup/scratch", "--delete", "--every", "@hourly")
	if after := cached(t, old.cl); after != before {
		t.Errorf("%d bytes are cached after the copy, and %d were before", after, before)
	}
	second.proxy.Reset()
	wantSums(t, old.copy(t, mirrorOf("/scratch", "/backup/scratch")), client.JobSums{AlreadyCached: 9})
	if sent := second.proxy.Snapshot(); sent.Put+sent.Delete > 0 {
		t.Errorf("a second run has changed the bucket: %+v", second.proxy.Requests())
	}
	want := describeTree(t, root)

	for _, p := range slices.Concat(old.Masters(), old.Workers()) {
		p.Kill()
		must.OK(t, p.Wipe())
	}
	must.OK(t, os.RemoveAll(old.segments))

	c := startCopying(t, 1, 1, nil)
	c.bindCloud(t, "/backup", second, "read-only")
	wantPath(t, c.cl, "/backup/scratch/a/small", content("a/small", 1000)) // a plain object
	before = cached(t, c.cl)
	c.run(t, "copy", "/backup/scratch", "/scratch")
	if after := cached(t, c.cl); after != before {
		t.Errorf("%d bytes are cached after the restore, and %d were before", after, before)
	}
	wantSums(t, c.copy(t, copyOf("/backup/scratch", "/scratch")), client.JobSums{AlreadyCached: 8})
	root = c.mountOn(t, 0).MountPoint + "/scratch"
	wantTree(t, root, want)

	// A part of the copy comes back as well, and so does one file.
	c.copy(t, copyOf("/backup/scratch/a", "/scratch/part/a"))
	wantTree(t, root+"/part/a", describeTree(t, root+"/a"))
	c.copy(t, copyOf("/backup/scratch/a.txt", "/scratch/part/one"))
	wantTree(t, root+"/part/one", describeTree(t, root+"/a.txt"))

	c.run(t, "ufs", "set", "/backup", "write=through")
	c.run(t, "copy", "/scratch", "/backup/scratch", "--delete", "--every", "@hourly")
	wantPath(t, c.cl, "/backup/scratch/part/one", content("a.txt", 10))
}

// TestCopyThereAndBack changes a tree at random, and mirrors it through each kind of under-store
// into another one.
func TestCopyThereAndBack(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	bucket := func(start func(testing.TB) *testenv.S3, write string) func(*testing.T, *copying) {
		return func(t *testing.T, c *copying) {
			t.Helper()
			c.bindCloud(t, "/there", newCloud(t, start(t), "there"), write)
		}
	}
	for name, bind := range map[string]func(*testing.T, *copying){
		"native": func(t *testing.T, c *copying) { t.Helper(); c.bind(t, "/there") },
		"s3":     bucket(testenv.StartS3, "through"),
		"minio":  bucket(testenv.StartMinIO, "through"),
		"back":   bucket(testenv.StartS3, "back"),
		"file": func(t *testing.T, c *copying) {
			t.Helper()
			c.bindURI(t, "/there", "file://"+t.TempDir(), "through", nil)
		},
		"hdfs": func(t *testing.T, c *copying) {
			t.Helper()
			c.bindURI(t, "/there", testenv.StartHDFS(t, 1).URL+"/", "through", nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startCopying(t, 1, 2, nil)
			bind(t, c)
			root := c.mountOn(t, 0).MountPoint + "/scratch"
			richTree(t, root+"/from")
			random := rand.New(rand.NewPCG(testmode.Seed(t), 0))
			for round := range 6 {
				c.copy(t, mirrorOf("/scratch/from", "/there/copy"))
				c.copy(t, mirrorOf("/there/copy", "/scratch/to"))
				c.inNewMount(t, func(point string) { wantTree(t, point+"/scratch/to", describeTree(t, point+"/scratch/from")) })
				for _, job := range []client.Copy{mirrorOf("/scratch/from", "/there/copy"), mirrorOf("/there/copy", "/scratch/to")} {
					if sums := c.copy(t, job); sums.Loaded+sums.Removed > 0 {
						t.Fatalf("round %d: a second copy of %s has the sums %+v", round, job.Source, sums)
					}
				}
				for range 25 {
					changeAtRandom(t, random, root+"/from")
				}
			}
		})
	}
}

// TestCopyBetweenServers passes objects from each server to the next, with their headers.
func TestCopyBetweenServers(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	c, sizes := startCopying(t, 1, 1, nil), map[string]int64{"empty": 0, "small": 1000, "md5": 1000, "large": inParts, "large-md5": inParts}
	for i, start := range []func(testing.TB) *testenv.S3{testenv.StartS3, testenv.StartMinIO, testenv.StartSeaweedFS, testenv.StartS3} {
		b, at := newCloud(t, start(t), "data"), fmt.Sprint("/", i)
		c.bindCloud(t, at, b, "through")
		b.damage()
		if i == 0 {
			for key, size := range sizes {
				must.OK(t, second(b.S3.Client().PutObject(bounded(t), &s3.PutObjectInput{
					Bucket: &b.Name, Key: &key, Body: bytes.NewReader(content(key, size)), ContentType: new("text/x-own"), Metadata: map[string]string{"by": "ann"},
				})))
			}
			c.run(t, "sync", at)
		} else {
			job := mirrorOf(fmt.Sprint("/", i-1), at)
			wantSums(t, c.copy(t, job), client.JobSums{Loaded: 5})
			wantSums(t, c.copy(t, job), client.JobSums{AlreadyCached: 5})
		}
		for key, size := range sizes {
			wantPath(t, c.cl, at+"/"+key, content(key, size))
			head, err := b.S3.Client().HeadObject(bounded(t), &s3.HeadObjectInput{Bucket: &b.Name, Key: &key})
			if err != nil || *head.ContentType != "text/x-own" || head.Metadata["by"] != "ann" {
				t.Errorf("%s/%s is %+v: %v", at, key, head, err)
			}
		}
	}
}

// TestCopyBackWithoutAttributes restores from bindings that show no modes, and links as files or
// as what they lead to.
func TestCopyBackWithoutAttributes(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	c, bucket, dir := startCopying(t, 1, 1, nil), newCloud(t, testenv.StartS3(t), "back"), "file://"+t.TempDir()
	richTree(t, c.mountOn(t, 0).MountPoint+"/scratch/from")
	c.bindCloud(t, "/back", bucket, "back")
	c.bindURI(t, "/dir", dir, "through", nil)
	c.copy(t, copyOf("/scratch/from", "/back"))
	c.copy(t, copyOf("/scratch/from", "/dir"))
	c.run(t, "flush", "/back")
	c.bindCloud(t, "/plain/back", bucket, "read-only")
	c.bindURI(t, "/plain/dir", dir, "read-only", nil)
	for _, name := range []string{"/back", "/dir"} {
		c.copy(t, copyOf("/plain"+name, "/scratch"+name))
		c.inNewMount(t, func(point string) { wantTree(t, point+"/scratch"+name, describeTree(t, point+"/scratch/from")) })
	}
	c.chmod(t, "/back/run.sh", 0o750) // the manifest still has its set-ID bit
	c.run(t, "flush", "/back")
	c.run(t, "sync", "/plain/back")
	c.copy(t, copyOf("/plain/back", "/scratch/again"))
	c.wantModes(t, "/scratch/again", map[string]string{"run.sh": "750"})
}

// changeAtRandom uses few names, which sort around each other's slashes.
func changeAtRandom(t *testing.T, random *rand.Rand, root string) {
	t.Helper()
	name := func() string {
		p := root
		for range 1 + random.IntN(3) {
			if info, err := os.Lstat(p); err != nil || !info.IsDir() {
				break
			}
			p = filepath.Join(p, []string{"a", "a.txt", "a-", "b", "b.1"}[random.IntN(5)])
		}
		return p
	}
	p, other := name(), name()
	info, err := os.Lstat(p)
	plain := err == nil && (info.IsDir() || info.Mode().IsRegular())
	switch change := random.IntN(10); {
	case change == 0 && plain:
		must.OK(t, os.Chmod(p, 0o700|os.FileMode(random.IntN(0o100))))
	case change == 1 && plain:
		must.OK(t, unix.Setxattr(p, "user.x", fmt.Append(nil, random.Int()), 0))
	case change <= 3 && plain && !info.IsDir(): // the same size, in all its names
		putFile(t, p, content(fmt.Sprint(random.Int()), info.Size()))
	default:
		must.OK(t, os.RemoveAll(p))
		switch linked, err := os.Lstat(other); {
		case change <= 4:
			putFile(t, p, content(p, random.Int64N(3)*100))
		case change <= 6:
			must.OK(t, os.Mkdir(p, 0o755))
		case change == 7:
			must.OK(t, os.Symlink(filepath.Base(other), p))
		case change == 8 && err == nil && linked.Mode().IsRegular():
			must.OK(t, os.Link(other, p))
		}
	}
}

// TestCopyJobs shares one cluster and one server among its cases.
func TestCopyJobs(t *testing.T) {
	t.Parallel()
	c, server := startCopying(t, 1, 1, func(cfg *Config) { cfg.MasterTOML = "item_attempts = 3\n" }), testenv.StartS3(t)
	for name, test := range map[string]func(*testing.T, between){
		"refusals": copyRefusals, "filters": copyFilters, "retry": copyRetry, "incomplete": copyIncomplete,
		"damage": copyDamage, "digest": copyWrongMD5, "replaced": copyReplaced, "manifest": copyManifest, "rotation": pruneUnderRotation,
		"guards": pruneGuards, "renamed": pruneAfterRename, "backups": copyWithBackupDir, "aliases": copyOntoItself, "omissions": copyOmissions,
		"backup-links": backupDirKeepsLinks,
		"spared":       pruneRespectsFilters,
		"cut":          restoreAfterCutRun, "nested": restoreNested, "pages": restoreNestedBehindAPage, "used": restoreOfAUsedCopy, "metadata": restoreMetadata,
		"again": restoreSameBytesAgain, "acls": restoreRevokedACLs, "unshown": copyOfReadOnlyDir,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := between{copying: c, from: newCloud(t, server, name+"-from"), to: newCloud(t, server, name+"-to"), src: "/" + name + "/from", dst: "/" + name + "/to"}
			c.bindCloud(t, b.src, b.from, "read-only")
			c.bindCloud(t, b.dst, b.to, "through")
			test(t, b)
		})
	}
}

// between has two buckets, bound at src and dst.
type between struct {
	*copying

	from, to cloud
	src, dst string
}

func (b cloud) fill(t *testing.T, keys ...string) {
	t.Helper()
	for _, key := range keys {
		b.Put(t, key, content(key, 1000))
	}
}

// refuse answers some requests with 403, until the result is called.
func (b cloud) refuse(which func(r *http.Request, op string) bool) (mend func()) {
	b.proxy.Inject(func(r *http.Request, op string) testenv.Fault {
		if which(r, op) {
			return testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"}
		}
		return testenv.Fault{}
	})
	return func() { b.proxy.Inject(nil) }
}

func wantFailed(t *testing.T, j client.Job, failed []string, reason string, want ...string) {
	t.Helper()
	if slices.Sort(failed); j.State != client.JobFailed || !slices.Equal(failed, want) || !strings.Contains(j.Error, reason) {
		t.Fatalf("the job has %s for %q (%s), want failures of %q (%s)", j.State, failed, j.Error, want, reason)
	}
}

func copyRefusals(t *testing.T, b between) {
	b.put(t, "/scratch/refused/d/f")
	b.from.fill(t, "d/f")
	must.OK(t, second(b.cl.Symlink(bounded(t), "/scratch/refused/link", "d", client.AttrChange{})))
	b.bindURI(t, "/refusals/again", b.to.URI("sub"), "read-only", b.to.options)
	for _, c := range []struct{ source, target, want string }{
		{"/scratch/refused", "/scratch/refused", "one is inside the other"},
		{"/scratch/refused", "/scratch/refused/d/new", "one is inside the other"},
		{"/scratch/refused/d", "/scratch/refused", "one is inside the other"},
		{"/refusals", b.dst + "/all", "one is inside the other"},
		{"/refusals/again", b.dst + "/sub/new", "one is inside the other"},
		{"/scratch/refused/d", "/scratch/refused/link/new", "is a symbolic link"},
		{"/scratch/refused", b.src + "/new", "is read-only"},
		{"/scratch/refused", "/unbound", "no under-store is bound"},
		{b.src + "/d/f", "/scratch/refused/d", "name the new file"},
		{b.src + "/d", "/scratch/refused/d/f", "is a file"},
	} {
		if _, err := b.Run(t.Context(), "copy", c.source, c.target, "--delete"); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("copy %s %s: %v, want %q", c.source, c.target, err, c.want)
		}
	}
	j, failed := b.try(t, mirrorOf(b.src+"/missing", "/scratch/refused"))
	wantFailed(t, j, failed, "not found", b.src+"/missing")
	must.OK(t, second(b.cl.Mkdir(bounded(t), "/scratch/void", client.MkdirOptions{})))
	j, failed = b.try(t, mirrorOf("/scratch/void", "/scratch/refused"))
	wantFailed(t, j, failed, "the source is empty", "/scratch/refused")
	b.wantNames(t, "/scratch/refused", "d/f")

	// A file replaces a directory only with --delete.
	b.put(t, "/scratch/flat/d")
	j, failed = b.try(t, copyOf("/scratch/flat", "/scratch/refused"))
	wantFailed(t, j, failed, "copy with --delete", "/scratch/flat/d")

	// A directory replaces a file, also if it has further directories.
	b.put(t, "/scratch/deep/d/e/f")
	b.copy(t, copyOf("/scratch/deep", "/scratch/flat"))
	b.wantNames(t, "/scratch/flat", "d/e/f")
}

func copyFilters(t *testing.T, b between) {
	b.from.fill(t, "a", "b.tmp", "d/c")
	b.from.Put(t, "large", content("large", 2000))
	b.from.Put(t, "empty/", nil)
	b.to.fill(t, "d/c", "gone/x", "kept.tmp", "large")
	job := mirrorOf(b.src, b.dst)
	job.Options.Exclude, job.Options.MaxSize = []string{"*.tmp"}, 1000
	// Somebody else has copied d/c. What the filters leave out is not removed.
	wantSums(t, b.copy(t, job), client.JobSums{Loaded: 1, AlreadyCached: 1, Removed: 1})
	b.wantNames(t, b.dst, "a", "d/c", "kept.tmp", "large")
	wantSums(t, b.copy(t, mirrorOf(b.src, b.dst)), client.JobSums{Loaded: 2, AlreadyCached: 2, Removed: 1})
	if listed := b.run(t, "ls", b.dst); !strings.Contains(listed, "empty") || strings.Contains(listed, "gone") || strings.Contains(listed, manifestName) {
		t.Errorf("the target has\n%s", listed)
	}
	// The same size, within the same second or not.
	b.from.Put(t, "a", content("other", 1000))
	wantSums(t, b.copy(t, mirrorOf(b.src, b.dst)), client.JobSums{Loaded: 1, AlreadyCached: 3})
	wantPath(t, b.cl, b.dst+"/a", content("other", 1000))
}

func copyRetry(t *testing.T, b between) {
	b.from.fill(t, "a", "d/refused", "z")
	mend := b.to.refuse(func(r *http.Request, op string) bool {
		return op == testenv.OpPut && strings.HasSuffix(r.URL.Path, "refused")
	})
	j, failed := b.try(t, copyOf(b.src, b.dst))
	wantFailed(t, j, failed, "AccessDenied", b.src+"/d/refused")
	wantSums(t, j.Files, client.JobSums{Loaded: 2, Failed: 1})
	mend()
	if out := b.run(t, "jobs", "retry", j.ID); !strings.Contains(out, "1 listed, 1 copied, 0 unchanged") {
		t.Errorf("the retry says\n%s", out)
	}
	b.wantNames(t, b.dst, "a", "d/refused", "z")

	b.to.refuse(func(r *http.Request, op string) bool {
		return op == testenv.OpPut && strings.Contains(r.URL.Path, "\xff")
	})
	b.put(t, "/scratch/keys/no \xff key", "/scratch/keys/ok")
	j, failed = b.try(t, copyOf("/scratch/keys", b.dst+"/keys"))
	wantFailed(t, j, failed, "1 of 2 files", "/scratch/keys/no \xff key")
}

func copyIncomplete(t *testing.T, b between) {
	b.from.fill(t, "a", "hidden/b", "z")
	b.to.fill(t, "0-gone", "hidden/b")
	// Credentials that may list by directory alone, and not one of them.
	mend := b.from.refuse(func(r *http.Request, op string) bool {
		return op == testenv.OpList && (r.URL.Query().Get("delimiter") == "" || strings.HasPrefix(r.URL.Query().Get("prefix"), "hidden/"))
	})
	j, failed := b.try(t, mirrorOf(b.src, b.dst))
	wantFailed(t, j, failed, "AccessDenied", b.src+"/hidden", b.dst)
	if shown := b.run(t, "jobs", "failures", j.ID); !strings.Contains(shown, "nothing was removed") {
		t.Errorf("the failures are\n%s", shown)
	}
	b.wantNames(t, b.dst, "0-gone", "a", "hidden/b", "z")
	mend()
	wantSums(t, b.copy(t, mirrorOf(b.src, b.dst)), client.JobSums{AlreadyCached: 3, Removed: 1})
}

// flipped changes the first byte of a body.
type flipped struct {
	io.ReadCloser

	done bool
}

func (f *flipped) Read(p []byte) (int, error) {
	n, err := f.ReadCloser.Read(p)
	if n > 0 && !f.done {
		p[0], f.done = ^p[0], true
	}
	return n, err
}

// damage changes what is read of the objects whose keys end in "bad". Those with "md5" in their
// keys have no checksum but their ETag.
func (b cloud) damage() (mend func()) {
	b.proxy.Inject(func(r *http.Request, op string) testenv.Fault {
		return testenv.Fault{Modify: func(resp *http.Response) {
			if strings.Contains(r.URL.Path, "md5") {
				maps.DeleteFunc(resp.Header, func(name string, _ []string) bool { return strings.HasPrefix(name, "X-Amz-Checksum-") })
			}
			if strings.HasSuffix(r.URL.Path, "bad") && op == testenv.OpGet {
				resp.Body = &flipped{ReadCloser: resp.Body}
			}
		}}
	})
	return func() { b.proxy.Inject(nil) }
}

func copyDamage(t *testing.T, b between) {
	// On the way from the source. The large object is in parts, so only its label has a checksum.
	b.put(t, "/scratch/damage/good", "/scratch/damage/small-bad")
	must.OK(t, writeWhole(bounded(t), b.cl, "/scratch/damage/large-bad", content("large", inParts)))
	b.copy(t, copyOf("/scratch/damage", b.dst))
	mend := b.to.damage()
	j, failed := b.try(t, copyOf(b.dst, "/scratch/undamaged"))
	wantFailed(t, j, failed, "do not match", b.dst+"/large-bad", b.dst+"/small-bad")
	b.wantNames(t, "/scratch/undamaged", "good")

	// In the target. What is known to be wrong does not stay there.
	job := copyOf("/scratch/damage", b.dst)
	job.Options.Verify, job.Options.MaxSize = true, 1000
	j, failed = b.try(t, job)
	wantFailed(t, j, failed, "other bytes than were sent", "/scratch/damage/small-bad")
	b.wantNames(t, b.dst, "good", "large-bad")
	mend()
	wantSums(t, b.copy(t, job), client.JobSums{Loaded: 1, AlreadyCached: 1})
}

// copyWrongMD5 has the target's server refuse the bytes. What it has stays.
func copyWrongMD5(t *testing.T, b between) {
	testmode.Long(t) // the store repeats such a request
	b.from.fill(t, "md5-bad")
	b.to.Put(t, "md5-bad", []byte("earlier"))
	b.from.damage()
	j, failed := b.try(t, copyOf(b.src, b.dst))
	wantFailed(t, j, failed, "do not match the MD5", b.src+"/md5-bad")
	if e, err := b.cl.Stat(bounded(t), b.dst+"/md5-bad", client.StatOptions{Fresh: true}); err != nil || e.Size != int64(len("earlier")) {
		t.Errorf("the earlier object is %+v: %v", e, err)
	}
}

// copyReplaced changes both sides between the listing and the copy.
func copyReplaced(t *testing.T, b between) {
	b.from.fill(t, "grows", "goes", "taken")
	arrived, changed := make(chan struct{}, 100), make(chan struct{})
	b.from.proxy.Inject(func(_ *http.Request, op string) (f testenv.Fault) {
		if op == testenv.OpGet {
			arrived <- struct{}{}
			f.Hold = changed
		}
		return f
	})
	id, err := b.cl.StartCopy(bounded(t), copyOf(b.src, b.dst))
	must.OK(t, err)
	must.Eventually(t, "a file is read", func() bool { return len(arrived) > 0 })
	b.from.Put(t, "grows", content("grown", 5000))
	b.from.Delete(t, "goes")
	b.to.Put(t, "taken", []byte("by somebody else"))
	close(changed)
	j, _ := await(t, b.cl, id, nil)
	wantSums(t, j.Files, client.JobSums{Loaded: 2, Gone: 1})
	wantSums(t, j.Bytes, client.JobSums{Loaded: 6000, Gone: 1000})
	wantPath(t, b.cl, b.dst+"/grows", content("grown", 5000))
	wantPath(t, b.cl, b.dst+"/taken", content("taken", 1000))
}

func copyManifest(t *testing.T, b between) {
	ctx, private := bounded(t), client.AttrChange{Mode: new(uint32(0o600))}
	b.put(t, "/scratch/m/a", "/scratch/m/lost", "/scratch/m/old")
	must.OK(t, second(b.cl.SetAttr(ctx, "/scratch/m/old", "", private)))
	b.copy(t, copyOf("/scratch/m", b.dst))
	// Without --delete, a file stays in the copy with its attributes.
	must.OK(t, b.cl.Remove(ctx, "/scratch/m/old", client.RemoveOptions{}))
	b.copy(t, copyOf("/scratch/m", b.dst))
	b.to.Delete(t, "lost")
	j, failed := b.try(t, copyOf(b.dst, "/scratch/m2"))
	wantFailed(t, j, failed, "manifest names this file", b.dst+"/lost")
	if e, err := b.cl.Stat(ctx, "/scratch/m2/old", client.StatOptions{}); err != nil || e.Attr.Mode != 0o600 {
		t.Errorf("the old file is %+v: %v", e, err)
	}
	b.to.Put(t, manifestName, []byte("this is no manifest"))
	j, failed = b.try(t, mirrorOf(b.dst, "/scratch/m"))
	wantFailed(t, j, failed, "is damaged", b.dst)
	b.wantNames(t, "/scratch/m", "a", "lost")
}

// TestCopyAcrossFailures kills the leader and a worker in the middle of a job, and the leader of the
// next job while that removes files.
func TestCopyAcrossFailures(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	c, server := startCopying(t, 3, 2, nil), testenv.StartS3(t)
	from, to := newCloud(t, server, "from"), newCloud(t, server, "target")
	const files, gone, size = 1500, 200, 4 << 10 // more than a page of the listing
	key := func(i int) string { return fmt.Sprintf("d%d/f%04d", i%7, i) }
	from.PutMany(t, files, func(i int) (string, []byte) { return key(i), content(key(i), size) })
	to.PutMany(t, gone, func(i int) (string, []byte) { return fmt.Sprint("gone/", i), []byte("x") })
	c.bindCloud(t, "/from", from, "read-only")
	c.bindCloud(t, "/to", to, "through")
	mend := from.refuse(func(r *http.Request, op string) bool {
		return op == testenv.OpGet && (strings.HasSuffix(r.URL.Path, key(0)) || strings.HasSuffix(r.URL.Path, key(1496)))
	})
	removing := make(chan struct{})
	to.proxy.Inject(func(r *http.Request, op string) (f testenv.Fault) {
		if op == testenv.OpDelete && strings.HasSuffix(r.URL.Path, "gone/99") { // the last one
			f.Hold = removing
		}
		return f
	})
	restartLeader := func() {
		leader := c.leader(t)
		leader.Kill()
		c.leader(t)
		launch(t, leader)
	}
	job := mirrorOf("/from", "/to")
	job.Options.Bandwidth = 512 << 10
	id, err := c.cl.StartCopy(bounded(t), job)
	must.OK(t, err)
	reach := func(what string, reached func(client.JobSums) bool) {
		t.Helper()
		must.OK(t, harness.Until(bounded(t), func() error {
			if j, err := c.cl.Job(t.Context(), id); err != nil || !reached(j.Files) {
				return errors.Join(err, fmt.Errorf("%s: %+v", what, j))
			}
			return nil
		}))
	}
	reach("some are copied", func(s client.JobSums) bool { return s.Loaded > files/3 })
	restartLeader()
	c.Workers()[1].Kill()
	must.OK(t, c.cl.SetJob(bounded(t), id, client.JobLimits{Bandwidth: new(int64(0))}))
	j, failed := await(t, c.cl, id, nil)
	wantFailed(t, j, failed, "AccessDenied", "/from/"+key(0), "/from/"+key(1496), "/to") // where nothing was removed
	wantSums(t, j.Files, client.JobSums{Loaded: files - 2, Failed: 3})
	wantSums(t, j.Bytes, client.JobSums{Loaded: (files - 2) * size, Failed: 2 * size})

	mend()
	id, err = c.cl.StartCopy(bounded(t), mirrorOf("/from", "/to"))
	must.OK(t, err)
	reach("removals have begun", func(s client.JobSums) bool { return s.Removed > 0 && to.proxy.Snapshot().Delete > gone/2 })
	restartLeader()
	close(removing)
	j, _ = await(t, c.cl, id, nil)
	wantSums(t, j.Files, client.JobSums{Loaded: 2, AlreadyCached: files - 2, Removed: gone})
	wantSums(t, j.Bytes, client.JobSums{Loaded: 2 * size, AlreadyCached: (files - 2) * size, Removed: gone})
	if n := len(c.names(t, "/to")); n != files {
		t.Errorf("the target has %d files", n)
	}
	for i := 1; i < files; i += 97 {
		wantPath(t, c.cl, "/to/"+key(i), content(key(i), size))
	}
}

// TestCopyLimits watches one large file under a bandwidth.
func TestCopyLimits(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	c := startCopying(t, 1, 1, nil)
	const size, bandwidth = 32 << 20, 8 << 20
	must.OK(t, writeWhole(bounded(t), c.cl, "/scratch/large", content("large", size)))
	job, began := copyOf("/scratch/large", "/scratch/slow"), time.Now()
	job.Options.Bandwidth, job.Options.Concurrency = bandwidth, 1
	id, err := c.cl.StartCopy(bounded(t), job)
	must.OK(t, err)
	partly := false
	j, _ := await(t, c.cl, id, func(j client.Job) { partly = partly || j.Bytes.Loaded > 0 && j.Files.Loaded == 0 })
	if took := time.Since(began); took < (size/bandwidth-1)*time.Second || !partly {
		t.Errorf("it took %v; progress within the file: %v", took, partly)
	}
	wantSums(t, j.Bytes, client.JobSums{Loaded: size})
	wantPath(t, c.cl, "/scratch/slow", content("large", size))
}

// TestCopyGrants has ann copy what she may read to where she may write, also by a schedule.
func TestCopyGrants(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	c := startCopying(t, 1, 1, func(cfg *Config) { cfg.Secure = true })
	c.put(t, "/scratch/shared/f", "/scratch/secret/f")
	must.OK(t, second(c.cl.Symlink(bounded(t), "/scratch/shared/link", "../../secret/f", client.AttrChange{})))
	grant := func() {
		c.run(t, "access", "grant", "ann", "write", "/scratch/ann")
		c.run(t, "access", "grant", "ann", "read", "/scratch/shared")
	}
	grant()
	ann, err := c.User(t.Context(), "ann")
	must.OK(t, err)
	refused := func(args ...string) {
		t.Helper()
		if out, err := c.RunAs(t.Context(), ann, args...); err == nil {
			t.Errorf("ann may %q:\n%s", args, out)
		}
	}
	refused("copy", "/scratch/secret", "/scratch/ann/copy")
	refused("copy", "/scratch/shared/f", "/scratch/shared/g")
	refused("copy", "/scratch/shared", "/scratch/ann/copy", "--backup-dir", "/scratch/secret/old")
	admins := strings.TrimSpace(c.run(t, "copy", "/scratch/shared", "/scratch/secret/copy", "--detach"))
	refused("jobs", "show", admins)
	refused("jobs", "cancel", admins)

	must.OK(t, second(c.RunAs(t.Context(), ann, "copy", "/scratch/shared", "/scratch/ann/copy", "--every", "@every 1s")))
	if out, _ := c.RunAs(t.Context(), ann, "cat", "/scratch/ann/copy/link"); out != "" {
		t.Error("her copy of a link leads out of her grants")
	}
	c.put(t, "/scratch/shared/later")
	eventually(t, "the schedule copies a new file", func() bool { return slices.Contains(c.names(t, "/scratch/ann/copy"), "later") })
	for _, p := range []string{"/scratch/ann", "/scratch/shared"} {
		c.run(t, "access", "revoke", "ann", p)
		if shown := c.run(t, "jobs", "schedules"); !strings.Contains(shown, "stopped: ann may no longer") {
			t.Errorf("without her grant at %s the schedules are\n%s", p, shown)
		}
		grant()
	}
}

func TestCopyAndSnapshots(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	c := startCopying(t, 1, 1, nil)
	c.put(t, "/scratch/from/a", "/scratch/to/old")
	c.run(t, "snapshot", "create", "/scratch/from", "/scratch/from/.snapshots/1")
	c.run(t, "snapshot", "create", "/scratch/to", "/scratch/to/kept/1")
	c.put(t, "/scratch/from/b")
	job := mirrorOf("/scratch/from", "/scratch/to")
	job.Options.Exclude = []string{".snapshots/**"}
	wantSums(t, c.copy(t, job), client.JobSums{Loaded: 2, Removed: 1})
	c.wantNames(t, "/scratch/to", "a", "b", "kept/1/old")

	// The files of a snapshot have the versions of its source.
	wantSums(t, c.copy(t, mirrorOf("/scratch/from/.snapshots/1", "/scratch/to")), client.JobSums{AlreadyCached: 1, Removed: 1})
	c.wantNames(t, "/scratch/to", "a", "kept/1/old")
}
