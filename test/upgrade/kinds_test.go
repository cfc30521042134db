package upgrade

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/harness"
	"millrace/test/opener"
)

// kind is something that releases store. store has the release do so, and returns what this build must
// pass, besides the cluster's trees and listings.
type kind struct {
	since testenv.Release
	store func(*cluster) (check func())
}

func kinds() []kind {
	return []kind{
		{testenv.FirstRelease, drainedWorker},
		{testenv.FirstRelease, cachedFiles},
		{testenv.SecondRelease, unboundCache},
		{testenv.SecondRelease, grantsAndTokens},
		{testenv.SecondRelease, loadLists},
		{testenv.SecondRelease, interruptedMove},
		{testenv.ThirdRelease, nativeFiles},
		{testenv.ThirdRelease, snapshots},
		{testenv.ThirdRelease, copies},
		{testenv.ThirdRelease, recoveryFiles},
		{testenv.FourthRelease, attributeIndex},
		{testenv.ThirdRelease, pendingUploads},
		{testenv.FirstRelease, runningLoad},
		{testenv.SecondRelease, openFiles},
		{testenv.FirstRelease, listings},
	}
}

// job is what the test needs of `jobs show`.
type job struct {
	State string `json:"state"`
	Files struct {
		Listed        int `json:"listed"`
		Loaded        int `json:"loaded"`
		AlreadyCached int `json:"already_cached"`
	} `json:"files"`
}

func (c *cluster) runJob(args ...string) (j job) {
	c.t.Helper()
	c.runJSON(&j, args...)
	return j
}

func (c *cluster) wantCached(path string) {
	c.t.Helper()
	if j := c.runJob("load", path); j.Files.Listed == 0 || j.Files.AlreadyCached != j.Files.Listed {
		c.t.Errorf("a load of %s finds %+v, want all cached", path, j.Files)
	}
}

func drainedWorker(c *cluster) func() {
	var w harness.WorkerState
	must.Eventually(c.t, "the worker is registered", func() bool {
		w, _ = c.Worker(bounded(c.t), c.Workers()[0])
		return w.State == "live"
	})
	c.run("workers", "drain", w.ID)
	return func() { c.await([]string{"workers", "ls"}, "draining") }
}

// cachedFiles are those of a bucket and of a local directory, under rules if the release has them.
func cachedFiles(c *cluster) func() {
	b, dir := c.bucket("data", []string{"small", "d/50% of ü"}, "block_size=1MiB"), c.t.TempDir()
	b.Put(c.t, "large", content("large", 3500<<10))
	must.OK(c.t, os.WriteFile(filepath.Join(dir, "file"), content("file", 700<<10), 0o444)) // the modes that releases show for all
	must.OK(c.t, os.Chmod(dir, 0o555))
	must.OK(c.t, os.Chtimes(filepath.Join(dir, "file"), time.Time{}, time.Unix(1500000000, 0))) // the first release shows no nanoseconds
	c.bind("/local", "file://"+dir)
	if c.release.AtLeast(testenv.SecondRelease) {
		c.run("ufs", "set", "/data", "ttl=30s")
		c.run("pin", "/data/large")
		c.run("rules", "set", "/data/d", "quota=1GiB", "expire=7d", "then=refresh", "skip=*.tmp")
	}
	must.OK(c.t, harness.Until(bounded(c.t), func() error { // a local file is not cached while it is new
		if j := c.runJob("load", "/data", "/local"); j.Files.AlreadyCached != 4 {
			return fmt.Errorf("a load finds %+v", j.Files)
		}
		return nil
	}))
	c.keepTree("/data", "")
	c.keepTree("/local", "")
	fetched := c.requests(testenv.OpGet, b)
	return func() {
		if again := c.requests(testenv.OpGet, b) - fetched; again != 0 {
			c.t.Errorf("%d requests have fetched what was cached", again)
		}
	}
}

func unboundCache(c *cluster) func() {
	b := c.bucket("unbound", []string{"a", "b"})
	c.run("load", "/unbound")
	c.run("ufs", "rm", "/unbound")
	return func() {
		c.bindBucket("/rebound", b)
		c.wantCached("/rebound")
	}
}

func grantsAndTokens(c *cluster) func() {
	if !c.secure {
		return func() {}
	}
	c.run("access", "grant", "reader", "read", "/data/d")
	c.run("access", "grant", "writer", "write", "/scratch")
	c.run("tokens", "create", "writer", "--s3", "--valid", "90d")
	c.keepListing("access ls")
	reader, err := c.User(bounded(c.t), "reader")
	must.OK(c.t, err)
	c.keepListing("tokens ls")
	return func() {
		if got, err := c.RunAs(bounded(c.t), reader, "cat", "/data/d/50% of ü"); got != "d/50% of ü" {
			c.t.Errorf("the token reads %q: %v", got, err)
		}
		if _, err := c.RunAs(bounded(c.t), reader, "cat", "/data/small"); err == nil || !strings.Contains(err.Error(), "may not") {
			c.t.Errorf("the token reads beyond its grant: %v", err)
		}
	}
}

// loadLists are the files of a job: a long list of paths, and the list of those that failed.
func loadLists(c *cluster) func() {
	keys := make([]string, 1001)
	for i := range keys {
		keys[i] = fmt.Sprint(i)
	}
	b, list := c.bucket("listed", keys), filepath.Join(c.t.TempDir(), "list")
	must.OK(c.t, os.WriteFile(list, []byte("/listed/late\n/listed/"+strings.Join(keys, "\n/listed/")), 0o600))
	id := c.run("load", "--detach", "--from", list)
	must.Eventually(c.t, "the job has failed", func() bool { return c.runJob("jobs", "show", id).State == "failed" })
	c.await([]string{"jobs", "failures", id}, "/listed/late")
	c.run("jobs", "watch", c.run("load", "--detach", "--every", "@yearly", "--include", "1*", "/listed"))
	return func() {
		c.await([]string{"jobs", "failures", id}, "/listed/late")
		b.Put(c.t, "late", []byte("late"))
		c.run("sync", "/listed")
		if j := c.runJob("jobs", "retry", id); j.Files.Listed != 1 || j.Files.Loaded != 1 {
			c.t.Errorf("the retry has done %+v", j.Files)
		}
	}
}

// interruptedMove has copied the objects of a directory, and deleted none.
func interruptedMove(c *cluster) func() {
	b := c.bucket("moves", []string{"from/a", "from/d/b"}, "write=through")
	want := c.sh("/moves/from", checksums)
	c.inject(testenv.OpDelete, b, testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"})
	if _, err := c.Run(bounded(c.t), "mv", "/moves/from", "/moves/to"); err == nil {
		c.t.Fatal("the move was not interrupted")
	}
	return func() {
		c.inject(testenv.OpDelete, b, testenv.Fault{})
		c.run("mv", "/moves/from", "/moves/to")
		if got := c.sh("/moves/to", checksums); got != want || c.sh("/moves", "ls -A") != "to\n" {
			c.t.Errorf("the move has left\n%s", c.sh("/moves", describe))
		}
	}
}

const everyKindOfFile = `mkdir -m 750 d empty; head -c 1100K /dev/urandom > d/large; pwd > small; echo odd > '50% of ü'
	truncate -s 300K sparse; ln small d/twin; ln -s d/large link; mkfifo pipe; chmod 600 small; chown 7:8 sparse
	touch -d @1500000000 d/large`

// nativeFiles are in replicas and in shards.
func nativeFiles(c *cluster) func() {
	c.bind("/scratch", "native:", "quota_bytes=1GiB")
	c.keepTree("/scratch/cold", everyKindOfFile)
	var encoded client.EncodeProgress
	if c.runJSON(&encoded, "encode", "/scratch/cold"); encoded.EncodedBytes < 1<<20 {
		c.t.Fatalf("encode says %+v", encoded)
	}
	c.keepTree("/scratch/work", everyKindOfFile)
	xattrs := map[string]string{"user.note": "text"}
	if c.release.AtLeast(testenv.FourthRelease) {
		c.keepTree("/scratch/shared", `cp ../work/d/large copy; cp copy punched; fallocate -p -o 4096 -l 64K punched; fallocate -l 1M reserved`)
		acl, err := client.ParseACL("user::rw-,user:1:r--,group::---,mask::r--,other::---")
		must.OK(c.t, err)
		xattrs["system.posix_acl_access"] = string(acl)
	}
	c.sh("/scratch", "touch marked")
	for name, value := range xattrs {
		must.OK(c.t, unix.Setxattr(c.path("/scratch/marked"), name, []byte(value), 0))
	}
	return func() {
		for name, want := range xattrs {
			got := make([]byte, len(want))
			if _, err := unix.Getxattr(c.path("/scratch/marked"), name, got); string(got) != want {
				c.t.Errorf("%s is %q (%v), want %q", name, got, err, want)
			}
		}
		c.run("free", "/scratch")
		c.restartMount()
		lost := c.Workers()[1:3] // so that parity is needed
		for _, p := range lost {
			must.OK(c.t, p.Terminate(waitTimeout))
		}
		if got, want := c.sh("/scratch/cold", describe), c.trees["/scratch/cold"]; got != want {
			c.t.Errorf("four shards give\n%swant\n%s", got, want)
		}
		for _, p := range lost {
			must.OK(c.t, p.Launch(bounded(c.t)))
		}
	}
}

func snapshots(c *cluster) func() {
	c.run("snapshot", "create", "/scratch/work", "/scratch/snapshot")
	c.run("clone", "/scratch/snapshot", "/scratch/clone")
	c.trees["/scratch/snapshot"], c.trees["/scratch/clone"] = c.trees["/scratch/work"], c.trees["/scratch/work"]
	c.keepTree("/scratch/work", `echo more >> small; echo x | dd of=d/large bs=1 seek=9 conv=notrunc`)
	c.run("snapshot", "create", "/scratch/cold", "/scratch/yearly", "--every", "@yearly", "--keep", "2")
	c.bucket("objects", []string{"a", "d/b"})
	c.run("snapshot", "create", "--no-copy", "/objects", "/scratch/objects")
	c.keepTree("/scratch/objects", "")
	return func() {
		c.run("snapshot", "rm", "/scratch/snapshot") // the clone has its bytes too
		delete(c.trees, "/scratch/snapshot")
	}
}

// copies wants this build to know the labels of the release's copy, and to restore by its manifest.
func copies(c *cluster) func() {
	c.bucket("backup", nil, "write=through")
	c.run("copy", "/scratch/work", "/backup/work")
	return func() {
		c.run("copy", "/backup/work", "/scratch/restored")
		c.trees["/scratch/restored"] = c.trees["/scratch/work"]
		if j := c.runJob("copy", "/scratch/work", "/backup/work"); j.Files.Loaded != 0 || j.Files.AlreadyCached != 5 {
			c.t.Errorf("a second run of the copy has done %+v", j.Files)
		}
	}
}

func recoveryFiles(c *cluster) func() {
	b := c.bucket("refusing", nil, "write=through")
	c.inject(testenv.OpPut, b, testenv.Fault{Status: http.StatusForbidden, Code: "AccessDenied"})
	c.sh("/refusing", "! cp ../scratch/work/d/large file")
	c.await([]string{"recovery", "ls"}, "/refusing/file")
	return func() {
		c.inject(testenv.OpPut, b, testenv.Fault{})
		var files []struct{ ID, Path string }
		c.runJSON(&files, "recovery", "ls")
		for _, f := range files {
			if f.Path == "/refusing/file" {
				c.run("recovery", "store", f.ID)
			}
		}
		c.sh("/refusing", "cmp ../scratch/work/d/large file")
	}
}

// attributeIndex is read by a binding that has no tree.
func attributeIndex(c *cluster) func() {
	b := c.bucket("indexed", nil, "write=back")
	const show = `stat -c '%N %a %Y' file; readlink link`
	want := c.sh("/indexed", `echo text > file; chmod 741 file; touch -d @1500000000 file; ln -s file link; `+show)
	c.run("flush", "/indexed")
	c.run("ufs", "rm", "/indexed")
	return func() {
		c.bindBucket("/indexed", b)
		if got := c.sh("/indexed", show); got != want {
			c.t.Errorf("the index gives\n%swant\n%s", got, want)
		}
	}
}

// pendingUploads are of each kind, and come after an upload that has succeeded and one that had a conflict.
func pendingUploads(c *cluster) func() {
	b := c.bucket("back", []string{"d/moved", "d/removed", "d/replaced", "contested"}, "write=back")
	unreachable := testenv.Fault{Disconnect: true}
	c.inject(testenv.OpPut, b, unreachable)
	c.sh("/back", "echo ours > contested; mkdir done; echo uploaded > done/file")
	b.Put(c.t, "contested", []byte("theirs"))
	c.inject(testenv.OpPut, b, testenv.Fault{})
	_, _ = c.Run(bounded(c.t), "flush", "/back") // it reports the conflict
	c.await([]string{"pending", "/back"}, "conflict")
	c.keepTree("/back/done", "")

	c.inject(testenv.OpPut, b, unreachable)
	c.inject(testenv.OpDelete, b, unreachable)
	c.keepTree("/back/d", `mv moved there; rm removed; echo ours > replaced; head -c 1M /dev/urandom > new; touch _SUCCESS`)
	return func() {
		c.await([]string{"pending", "/back"}, "d/moved", "d/there", "d/removed", "d/replaced", "d/new", "d/_SUCCESS", "conflict")
		c.inject(testenv.OpPut, b, testenv.Fault{})
		c.inject(testenv.OpDelete, b, testenv.Fault{})
		c.run("flush", "/back/d")
		c.bindBucket("/uploaded", b, "index=off")
		if got, want := c.sh("/uploaded/d", checksums), c.sh("/back/d", checksums); got != want {
			c.t.Errorf("the bucket has\n%swant\n%s", got, want)
		}
		if got := c.sh("/uploaded", "cat contested; find .millrace-conflicts -type f -exec cat {} +"); got != "theirsours\n" {
			c.t.Errorf("the conflict has left %q", got)
		}
	}
}

// runningLoad waits for its bucket when it is killed. Another one was canceled.
func runningLoad(c *cluster) func() {
	b := c.bucket("slow", []string{"a", "b", "d/c"})
	held, release := context.WithCancel(c.t.Context())
	c.inject(testenv.OpGet, b, testenv.Fault{Hold: held.Done()})
	c.run("jobs", "cancel", c.run("load", "--detach", "/slow/d"))
	id := c.run("load", "--detach", "/slow")
	c.await([]string{"jobs", "show", id}, "running")
	return func() {
		release()
		c.run("jobs", "watch", id)
		if j := c.runJob("jobs", "show", id); j.State != "succeeded" || j.Files.Loaded+j.Files.AlreadyCached != 3 {
			c.t.Errorf("the job has ended as %+v", j)
		}
	}
}

// openFiles keep what their fsync has confirmed, whatever their drafts hold besides.
func openFiles(c *cluster) func() {
	c.bucket("through", nil, "write=through")
	paths := []string{"/through/open"}
	if c.release.AtLeast(testenv.ThirdRelease) {
		paths = append(paths, "/scratch/open")
	}
	data, synced := content("open", 20<<20), 1500<<10
	program, err := opener.Start(c.t.Context())
	must.OK(c.t, err)
	c.t.Cleanup(func() { _ = program.Close() })
	for _, path := range paths {
		f, err := program.Open(c.path(path), os.O_WRONLY|os.O_CREATE)
		must.OK(c.t, err)
		must.OK(c.t, errors.Join(f.Pwrite(data[:synced], 0), f.Sync(), f.Pwrite(data[synced:], int64(synced))))
	}
	return func() {
		for _, path := range paths {
			got, err := os.ReadFile(c.path(path))
			if err != nil || len(got) < synced || !bytes.HasPrefix(data, got) {
				c.t.Errorf("%s has %d bytes, want the first %d or more of those written: %v", path, len(got), synced, err)
			}
			c.sh("/", "echo again > ."+path)
		}
	}
}

func listings(c *cluster) func() {
	c.keepListing("ufs ls")
	c.keepListing("workers ls", "version", "used_bytes", "counters", "durable", "open_files")
	if c.secure {
		c.keepListing("jobs ls")
	} else {
		c.keepListing("jobs ls", "owner") // which releases keep in the leader's memory
	}
	if c.release.AtLeast(testenv.SecondRelease) {
		c.keepListing("rules ls")
		c.keepListing("jobs schedules")
	}
	if c.release.AtLeast(testenv.ThirdRelease) {
		c.keepListing("snapshot ls")
		c.keepListing("recovery ls")
	}
	return func() {}
}
