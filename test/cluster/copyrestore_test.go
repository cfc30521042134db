package cluster

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/client/transfer"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

// The cases of TestCopyJobs about the attributes that a restore gives.

func (c *copying) chmod(t *testing.T, p string, mode uint32) {
	t.Helper()
	must.OK(t, second(c.cl.SetAttr(bounded(t), p, "", client.AttrChange{Mode: &mode})))
}

func (c *copying) symlink(t *testing.T, p, target string) {
	t.Helper()
	must.OK(t, second(c.cl.Symlink(bounded(t), p, target, client.AttrChange{})))
}

// wantModes compares names with their modes in octal, the targets of links, or "none".
func (c *copying) wantModes(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	got := make(map[string]string)
	for name := range want {
		e, err := c.cl.Stat(bounded(t), dir+"/"+name, client.StatOptions{Fresh: true})
		if got[name] = "none"; !errors.Is(err, client.ErrNotFound) {
			must.OK(t, err)
			got[name] = cmp.Or(e.Attr.Link, fmt.Sprintf("%o", e.Attr.Mode))
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("%s has %v, want %v", dir, got, want)
	}
}

func restoreSameBytesAgain(t *testing.T, b between) {
	for _, mode := range []uint32{0o600, 0o644} {
		must.OK(t, writeWhole(bounded(t), b.cl, "/scratch/same/from/empty", nil))
		then := time.Unix(int64(mode), 0)
		must.OK(t, second(b.cl.SetAttr(bounded(t), "/scratch/same/from/empty", "", client.AttrChange{Mode: &mode, MTime: &then})))
		b.copy(t, copyOf("/scratch/same/from", b.dst))
		b.copy(t, copyOf(b.dst, "/scratch/same/to"))
		b.wantModes(t, "/scratch/same/to", map[string]string{"empty": fmt.Sprintf("%o", mode)})
	}
}

func restoreAfterCutRun(t *testing.T, b between) {
	job := copyOf("/scratch/cut", b.dst)
	b.put(t, job.Source+"/private/d/notes", job.Source+"/key")
	b.chmod(t, job.Source+"/private", 0o710)
	b.chmod(t, job.Source+"/key", 0o640)
	b.cutOff(t, job, 2)
	b.copy(t, copyOf(b.dst, "/scratch/cut-first"))
	b.wantModes(t, "/scratch/cut-first", map[string]string{"key": "640", "private": "710", "private/d": "700", "private/d/notes": "644"})

	// The manifest is of an earlier version with the same size.
	b.copy(t, job)
	b.put(t, job.Source+"/key")
	b.chmod(t, job.Source+"/key", 0o600)
	b.cutOff(t, job, 1)
	for _, want := range []client.JobSums{{Loaded: 2}, {AlreadyCached: 2}} {
		wantSums(t, b.copy(t, copyOf(b.dst, "/scratch/cut-later")), want)
		b.wantModes(t, "/scratch/cut-later", map[string]string{"key": "600", "private": "710"})
	}

	// A directory was made private before it got a file.
	b.chmod(t, job.Source+"/private", 0o700)
	b.put(t, job.Source+"/private/secret")
	b.cutOff(t, job, 1)
	b.copy(t, copyOf(b.dst, "/scratch/cut-last"))
	b.wantModes(t, "/scratch/cut-last", map[string]string{"key": "600", "private": "700", "private/secret": "644"})
}

func manifestOf(t *testing.T, lines ...string) []byte {
	t.Helper()
	var b bytes.Buffer
	zip := gzip.NewWriter(&b)
	must.OK(t, second(fmt.Fprint(zip, `{"millrace_manifest":1}`, "\n", strings.Join(lines, "\n"))))
	must.OK(t, zip.Close())
	return b.Bytes()
}

func restoreNested(t *testing.T, b between) {
	const src = "/scratch/nested"
	b.put(t, src+"/.cache/x", src+"/bob/key", src+"/tool")
	for name, mode := range map[string]uint32{"": 0o750, "/.cache": 0o710, "/bob/key": 0o600, "/tool": 0o4755} {
		b.chmod(t, src+name, mode)
	}
	b.symlink(t, src+"/link", "tool")
	stale := manifestOf(t, `{"path":"key","type":"file","size":1000,"mode":2559}`, `{"path":"sda","type":"block","mode":438,"device":2048}`)
	must.OK(t, writeWhole(bounded(t), b.cl, src+"/bob/"+manifestName, stale))
	b.copy(t, copyOf(src, b.dst+"/one"))
	b.copy(t, copyOf(src, b.dst+"/two"))
	b.copy(t, copyOf(b.dst, src+"-all"))
	for _, dir := range []string{"/one", "/two"} {
		b.wantModes(t, src+"-all"+dir, map[string]string{"": "750", ".cache": "710", "bob/key": "600", "bob/sda": "none", "link": "tool", "tool": "755"})
	}
	b.copy(t, copyOf(b.dst+"/one/bob", src+"-bob"))
	b.wantModes(t, src+"-bob", map[string]string{"key": "600", "sda": "none"})

	b.from.fill(t, "bob/key")
	b.from.Put(t, "bob/"+manifestName, stale)
	b.from.Put(t, "junk/"+manifestName, []byte("junk"))
	b.fails(t, copyOf(b.src, src+"-alone"), "device of the nested manifest", b.src+"/bob/sda", b.src+"/junk/"+manifestName)
	b.wantModes(t, src+"-alone/bob", map[string]string{"key": "777", "sda": "none"})
}

func restoreNestedBehindAPage(t *testing.T, b between) {
	testmode.Long(t)
	b.from.PutMany(t, 1100, func(i int) (string, []byte) { return fmt.Sprint("home/.cache/", i), []byte("x") })
	b.from.Put(t, "home/"+manifestName, manifestOf(t, `{"path":"","type":"dir","mode":488}`, `{"path":".cache/0","type":"file","size":1,"mode":384}`))
	wantSums(t, b.copy(t, copyOf(b.src, "/scratch/pages")), client.JobSums{Loaded: 1101})
	b.wantModes(t, "/scratch/pages", map[string]string{"home": "750", "home/.cache/0": "600"})
}

func restoreOfAUsedCopy(t *testing.T, b between) {
	dir := b.localTree(t, "/used/local", "through")
	b.run(t, "mkdir", "-p", "/scratch/used/private", "/scratch/used/empty")
	b.symlink(t, "/scratch/used/dir", "private")
	b.symlink(t, "/scratch/used/goes", "private")
	b.symlink(t, "/scratch/used/stays", "private")
	b.copy(t, copyOf("/scratch/used", "/used/local"))
	must.OK(t, errors.Join(os.Chmod(dir+"/private", 0o700), os.Remove(dir+"/goes"), os.Remove(dir+"/empty")))
	b.copy(t, copyOf("/used/local", "/scratch/used-again"))
	b.wantModes(t, "/scratch/used-again", map[string]string{"private": "700", "goes": "none", "empty": "none", "stays": "private"})
	must.OK(t, errors.Join(os.WriteFile(dir+"/goes", []byte("real"), 0o600), os.Remove(dir+"/dir"), os.Mkdir(dir+"/dir", 0o700)))
	b.run(t, "ufs", "set", "/used/local", "write=read-only")
	b.settled(t, map[string]int64{"/used/local/goes": 0})
	b.copy(t, copyOf("/used/local", "/scratch/used-read-only"))
	b.wantModes(t, "/scratch/used-read-only", map[string]string{"": "755", "private": "700", "goes": "600", "dir": "700", "stays": "private"})
}

// copyOfReadOnlyDir copies what a read-only binding does not show.
func copyOfReadOnlyDir(t *testing.T, b between) {
	const src = "/unshown/local/top"
	dir := b.localTree(t, "/unshown/local", "read-only", "top/private/key", "top/tool", "blobs/a", "tool")
	must.OK(t, errors.Join(os.Chmod(dir+"/top/private", 0o700), os.Chmod(dir+"/top/private/key", 0o600), os.Chmod(dir+"/top/tool", 0o750),
		os.Chmod(dir+"/blobs/a", 0o640), os.Chmod(dir+"/tool", 0o400), os.Chmod(dir+"/blobs", 0o711), os.Chown(dir+"/top/tool", 7, 8),
		unix.Setxattr(dir+"/top/tool", "user.a", []byte("b"), 0),
		os.Symlink("tool", dir+"/top/file"), os.Symlink("private", dir+"/top/dir"), os.Symlink("../blobs", dir+"/top/out"),
		os.Symlink("../tool", dir+"/blobs/up"), os.Symlink("a", dir+"/blobs/near")))
	b.settled(t, map[string]int64{src + "/tool": 0, src + "/private/key": 0, src + "/out/a": 0, src + "/out/up": 0})
	want := map[string]string{"private": "700", "private/key": "600", "tool": "750", "out": "711", "out/a": "640", "out/up": "400"}
	b.snapshot(t, b.cl, src, "/scratch/unshown-snapshot", client.SnapshotOptions{})
	b.wantModes(t, "/scratch/unshown-snapshot", want)

	maps.Copy(want, map[string]string{"file": "tool", "dir": "private", "out/near": "a"})
	b.copy(t, copyOf(src, "/scratch/unshown"))
	local := b.localTree(t, "/unshown/got", "through")
	must.OK(t, second(transfer.Get(bounded(t), b.cl, src, local, transfer.GetOptions{Recursive: true})))
	for _, copied := range []string{"/scratch/unshown", "/unshown/got/top"} {
		b.wantModes(t, copied, want)
		if all, err := b.cl.Xattrs(bounded(t), copied+"/tool"); string(all["user.a"]) != "b" {
			t.Errorf("%s/tool has the extended attributes %q: %v", copied, all, err)
		}
	}
	if e, err := b.cl.Stat(bounded(t), "/scratch/unshown/tool", client.StatOptions{}); err != nil || e.Attr.UID != 7 || e.Attr.GID != 8 {
		t.Errorf("the copy is %+v: %v", e, err)
	}
	if e, err := b.cl.Stat(bounded(t), "/scratch/unshown/file", client.StatOptions{}); err != nil || e.Attr.UID != 0 {
		t.Errorf("the copy of root's link is %+v: %v", e, err)
	}
	if e, err := b.cl.Stat(bounded(t), src+"/file", client.StatOptions{}); err != nil || e.IsLink() || e.Attr.Mode != 0o750 {
		t.Errorf("the source shows %+v: %v", e, err)
	}
}

func restoreMetadata(t *testing.T, b between) {
	want := map[string]string{"mtime": "1500000000", "mode": "train", "uid": "7", "xattr": "%7B%7D", "other": "kept"}
	must.OK(t, second(b.from.S3.Client().PutObject(bounded(t), &s3.PutObjectInput{Bucket: &b.from.Name, Key: new("f"), Body: strings.NewReader("rows"), Metadata: want})))
	way := []string{b.src, "/scratch/meta", b.dst + "/backup", b.dst + "/mirror", "/scratch/meta-restored"}
	for i, to := range way[1:] {
		b.copy(t, copyOf(way[i], to))
	}
	f, err := b.cl.Open(bounded(t), "/scratch/meta-restored/f")
	must.OK(t, err)
	defer f.Close()
	headers, err := f.Metadata(bounded(t), client.MetadataOptions{})
	got := make(map[string]string)
	for name, value := range headers {
		if name, ok := strings.CutPrefix(name, "x-amz-meta-"); ok {
			got[name] = value
		}
	}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("the metadata is %q, want %q: %v", got, want, err)
	}
}

// cutOff cancels a job when it has copied some files.
func (b between) cutOff(t *testing.T, job client.Copy, copied int64) {
	t.Helper()
	b.put(t, job.Source+"/video")
	id, _ := b.holdPut(t, job, "video")
	eventually(t, "the other files are copied", func() bool {
		j, err := b.cl.Job(t.Context(), id)
		return err == nil && j.Files.Loaded == copied
	})
	must.OK(t, second(b.cl.CancelJob(bounded(t), id)))
	must.OK(t, b.cl.Remove(bounded(t), job.Source+"/video", client.RemoveOptions{}))
}

// restoreRevokedACLs revokes what no mode shows, so that the manifest is outdated.
func restoreRevokedACLs(t *testing.T, b between) {
	job, dir := copyOf("/scratch/acls", b.dst), b.localTree(t, "/acls/local", "through")
	shared, err := client.ParseACL(sharedACL)
	must.OK(t, err)
	set := func(l client.ACL, names ...string) {
		for _, name := range names {
			must.OK(t, second(b.cl.SetAttr(bounded(t), job.Source+name, "", client.AttrChange{ACL: &l})))
		}
	}
	restore := func(from, to string) {
		b.copy(t, copyOf(from, to))
		for name, want := range map[string]uint32{"/d": 0o700, "/key": 0o700, "/kept": 0o750} {
			e, err := b.cl.Stat(bounded(t), to+name, client.StatOptions{})
			must.OK(t, err)
			if e.Attr.Permissions().StatMode() != want {
				t.Errorf("%s has %o %s", e.Path, e.Attr.Mode, e.Attr.ACL)
			}
		}
	}
	b.put(t, job.Source+"/d/f", job.Source+"/key", job.Source+"/kept")
	set(shared, "/d", "/key", "/kept")
	b.copy(t, job)
	b.copy(t, copyOf(job.Source, "/acls/local"))
	set("", "/key")
	b.put(t, job.Source+"/key")
	b.cutOff(t, job, 1)
	set("", "/d")
	b.put(t, job.Source+"/d/secret")
	b.cutOff(t, job, 1)
	restore(b.dst, "/scratch/acls-cut")

	must.OK(t, errors.Join(os.Chmod(dir+"/d", 0o700), os.Chmod(dir+"/key", 0o700)))
	b.run(t, "ufs", "set", "/acls/local", "write=read-only")
	b.settled(t, map[string]int64{"/acls/local/key": 0})
	restore("/acls/local", "/scratch/acls-read-only")
}
