package cluster

import (
	"errors"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// dataSet is a cluster with two workers, and a bucket at /data that has files below train.
type dataSet struct {
	*native

	cl    *client.Client
	files map[string][]byte
}

func startDataSet(t *testing.T, server *testenv.S3, options ...string) *dataSet {
	t.Helper()
	d := &dataSet{native: prepareNative(t, 1, 2, noHedges).begin(t), files: map[string][]byte{"empty": {}}}
	d.bucket, d.proxy, d.cl = server.Bucket(t, "data"), testenv.Proxy(t, server.Endpoint), d.on(t, 0)
	for name, size := range map[string]int64{"cached": 9<<20 + 1, "a/1": onePut, "a/b/50% of ü+": 7, "a.txt": 1, "a0": 300 << 10} {
		d.files[name] = content(name, size)
	}
	for name, data := range d.files {
		d.bucket.Put(t, "train/"+name, data)
	}
	d.bucket.Put(t, "train/marked/", nil)
	d.bucket.Put(t, "training", []byte("beside it"))
	d.addUFS(t, "/data", d.bucket.URI(""), server.Options(t), append(options, "block_size=4MiB", "endpoint="+d.proxy.Endpoint)...)
	d.run(t, "load", "/data/train/cached")
	return d
}

func (d *dataSet) replaceAll(t *testing.T) {
	t.Helper()
	for name, data := range d.files {
		d.bucket.Put(t, "train/"+name, content("next "+name, int64(len(data))+1))
	}
	d.bucket.Delete(t, "train/a/1")
}

// has compares a version with the files, and wants that only those have been fetched which were not cached.
func (d *dataSet) has(t *testing.T, path string) {
	t.Helper()
	var uncached int64
	for name, data := range d.files {
		if wantPath(t, d.cl, path+"/"+name, data); name != "cached" {
			uncached += int64(len(data))
		}
	}
	if got := d.proxy.Snapshot().GetBytes; got != uncached {
		t.Errorf("%d bytes were fetched, and %d were not cached", got, uncached)
	}
	if got := strings.Fields(d.run(t, "ls", path)); strings.Join(got, " ") != "a.txt a/ a0 cached empty marked/" {
		t.Errorf("it has %q", got)
	}
}

func TestVersionOfADataSetByVersionIDs(t *testing.T) {
	t.Parallel()
	testmode.Long(t)
	server := testenv.StartMinIO(t)
	d := startDataSet(t, server)
	setVersioning := func(status types.BucketVersioningStatus) {
		must.OK(t, second(server.Client().PutBucketVersioning(t.Context(), &awss3.PutBucketVersioningInput{
			Bucket: &d.bucket.Name, VersioningConfiguration: &types.VersioningConfiguration{Status: status},
		})))
	}
	setVersioning(types.BucketVersioningStatusEnabled) // the objects so far have the ID "null"
	d.bucket.PutMany(t, 1100, func(int) (string, []byte) { return "train/a.txt", []byte("an older one, on two pages") })
	d.files["a.txt"] = []byte("the newest")
	d.bucket.Put(t, "train/a.txt", d.files["a.txt"])
	d.bucket.Put(t, "train/deleted", []byte("before"))
	d.bucket.Delete(t, "train/deleted")

	d.proxy.Reset()
	made := d.snapshot(t, d.cl, "/data/train", "/scratch/december", client.SnapshotOptions{})
	heads := slices.DeleteFunc(d.proxy.Requests(), func(r testenv.Request) bool {
		repeated := r.Path == "/data/"+indexObject || r.Path == "/data/train/"+indexObject // if the puts have taken a minute
		return r.Op != testenv.OpHead || repeated
	})
	if got := d.proxy.Snapshot(); made.Method != client.MethodVersions || made.Files != int64(len(d.files)) || got.GetBytes > 0 || len(heads) > 3 {
		t.Errorf("%+v after the requests %+v", made, got)
	}
	d.replaceAll(t)
	d.has(t, "/scratch/december")
	if got := d.run(t, "snapshot", "diff", "/scratch/december", "/scratch/december"); got != "" {
		t.Errorf("it differs from itself: %s", got)
	}
	d.bucket.Put(t, "train/a0", d.files["a0"])
	d.run(t, "snapshot", "create", "/data/train", "/scratch/january")
	if got := d.run(t, "snapshot", "diff", "/scratch/december", "/scratch/january"); got != "- a/1\nM a/b/50% of ü+\nM a.txt\nA a0\nM cached\nM empty\n" {
		t.Errorf("the difference is\n%s", got)
	}

	d.run(t, "clone", "/scratch/december", "/scratch/clone")
	must.OK(t, writeWith(bounded(t), d.cl, "/scratch/clone/a/1", client.WriteOptions{Keep: true}, []byte("more")))
	wantPath(t, d.cl, "/scratch/clone/a/1", append(content("a/1", onePut), "more"...))
	wantPath(t, d.cl, "/scratch/december/a/1", d.files["a/1"])
	d.run(t, "fsck")
	d.refuses(t, "snapshots or clones are read from", "ufs", "rm", "/data")

	must.OK(t, second(server.Client().DeleteObject(t.Context(), &awss3.DeleteObjectInput{Bucket: &d.bucket.Name, Key: new("train/a0"), VersionId: new("null")})))
	d.wantDamaged(t, "/scratch", "clone/a0", "december/a0")

	setVersioning(types.BucketVersioningStatusSuspended)
	if plan, err := d.cl.Snapshots().Plan(bounded(t), "/data/train", "/scratch/february", client.SnapshotOptions{}); plan.Method != client.MethodCopy {
		t.Errorf("with suspended versioning: %+v, %v", plan, err)
	}
}

func TestVersionOfADataSetByCopies(t *testing.T) {
	t.Parallel()
	d := startDataSet(t, testenv.StartS3(t))
	must.OK(t, second(d.bucket.S3.Client().PutObject(t.Context(), &awss3.PutObjectInput{
		Bucket: &d.bucket.Name, Key: new("train/a.txt"), Body: strings.NewReader("text"), ContentType: new("text/odd"),
	})))
	d.files["a.txt"] = []byte("text")
	d.run(t, "snapshot", "create", "/data/train", "/scratch/fragile", "--no-copy")
	d.proxy.Reset()
	if made := d.snapshot(t, d.cl, "/data/train", "/scratch/december", client.SnapshotOptions{}); made.Method != client.MethodCopy {
		t.Errorf("it is %+v", made)
	}
	if got := d.run(t, "snapshot", "diff", "/scratch/december", "/data/train"); got != "" {
		t.Errorf("it differs from its source: %s", got)
	}
	d.replaceAll(t)
	d.has(t, "/scratch/december")
	if got := d.run(t, "snapshot", "diff", "/scratch/december", "/data/train"); !strings.HasPrefix(got, "- a/1\nM a/b/") {
		t.Errorf("the difference from its source is %q", got)
	}
	f, err := d.cl.Open(bounded(t), "/scratch/december/a.txt")
	must.OK(t, err)
	defer f.Close()
	if m, err := f.Metadata(bounded(t), client.MetadataOptions{}); m["content-type"] != "text/odd" {
		t.Errorf("its metadata is %q, %v", m, err)
	}
	for _, name := range []string{"a0", "a/1"} {
		wantError(t, second(readPath(bounded(t), d.cl, "/scratch/fragile/"+name)), client.ErrStale)
	}
	d.wantDamaged(t, "/scratch", "fragile/a.txt", "fragile/a/1", "fragile/a/b/50% of ü+", "fragile/a0", "fragile/cached")

	// The write-back volume above a native one has none of its paths.
	d.run(t, "ufs", "set", "/data", "write=back")
	d.bind(t, "/data/below/native")
	d.wantDamaged(t, "/data/below/native")
	d.wantDamaged(t, "/data/below")
}

func snapshotsOfDataSetsAreWhole(t *testing.T, u *uploading) {
	dir := t.TempDir()
	richTree(t, dir)
	u.addUFS(t, "/whole", "native:", nil, "copies=1")
	u.addUFS(t, "/local", "file://"+dir, nil, "write=through")
	u.refuses(t, "/local/pipe", "snapshot", "create", "/local", "/whole/local")
	must.OK(t, errors.Join(os.Remove(dir+"/pipe"), os.Remove(dir+"/private/twin"), os.Chmod(dir+"/run.sh", 0o750)))
	u.run(t, "snapshot", "create", "/local", "/whole/local")
	wantTree(t, in(u.mountOn(t, 0), "whole/local"), describeTree(t, dir))
	wantPath(t, u.cl, "/whole/local/b/up", content("a.txt", 10))
	if got := u.run(t, "snapshot", "diff", "/whole/local", "/local"); got != "" {
		t.Errorf("it differs from its source: %s", got)
	}

	// It has the data of links that leave it.
	must.OK(t, os.Symlink("../private", dir+"/a/beside"))
	u.run(t, "snapshot", "create", "/local/a", "/whole/a")
	wantPath(t, u.cl, "/whole/a/up", content("a.txt", 10))
	wantPath(t, u.cl, "/whole/a/beside/key", content("private/key", 64))
}

// wantDamaged wants fsck to find these files below a path damaged, and nothing else.
func (d *dataSet) wantDamaged(t *testing.T, path string, want ...string) {
	t.Helper()
	var got []string
	summary, err := d.cl.Fsck(bounded(t), client.FsckOptions{Path: path}, func(f client.FsckFinding) error {
		got = append(got, strings.TrimPrefix(f.Path, path+"/"))
		return nil
	})
	if slices.Sort(got); err != nil || !slices.Equal(got, want) || summary.Found[client.FsckDamaged] != int64(len(want)) {
		t.Errorf("fsck names %q, want %q: %+v, %v", got, want, summary, err)
	}
}

func TestCopyOfADataSetThatChanges(t *testing.T) {
	t.Parallel()
	testmode.Long(t)
	d := startDataSet(t, testenv.StartS3(t), "write=back")
	// atRead has the first request for the bytes of train/a* call do, and the others wait for that.
	atRead := func(do func()) {
		var once sync.Once
		d.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
			if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/train/a") {
				once.Do(do)
			}
			return testenv.Fault{}
		})
	}
	d.files["pending"] = []byte("not uploaded yet")
	must.OK(t, writeWhole(bounded(t), d.cl, "/data/train/pending", d.files["pending"]))
	must.OK(t, second(d.cl.SetAttr(bounded(t), "/data/train/pending", "", client.AttrChange{Mode: new(uint32(0o700)), Xattrs: map[string][]byte{"user.x": {1}}})))
	must.OK(t, second(d.cl.Symlink(bounded(t), "/data/train/latest", "a.txt", client.AttrChange{})))
	d.files["latest"], d.files["a0"] = d.files["a.txt"], content("next", 5)
	delete(d.files, "a/1")
	atRead(func() {
		d.bucket.Put(t, "train/a0", d.files["a0"])
		d.bucket.Delete(t, "train/a/1")
	})
	made := d.snapshot(t, d.cl, "/data/train", "/scratch/december", client.SnapshotOptions{})
	for name, data := range d.files {
		wantPath(t, d.cl, "/scratch/december/"+name, data)
	}
	if u, err := d.cl.Usage(bounded(t), made.Path); u.Files != int64(len(d.files)) || made.Files != u.Files {
		t.Errorf("it is %+v, and has %+v, %v", made, u, err)
	}
	e, err := d.cl.Stat(bounded(t), made.Path+"/pending", client.StatOptions{})
	must.OK(t, err)
	if xattrs, err := d.cl.Xattrs(bounded(t), e.Path); e.Attr.Mode != 0o700 || len(xattrs) != 1 {
		t.Errorf("%s has the mode %o and %q, %v", e.Path, e.Attr.Mode, xattrs, err)
	}

	atRead(func() { d.Masters()[0].Kill(); launch(t, d.Masters()[0]) })
	d.snapshot(t, d.cl, "/data/train", "/scratch/restarted", client.SnapshotOptions{})
	if got := d.run(t, "snapshot", "diff", "/scratch/december", "/scratch/restarted"); got != "" {
		t.Errorf("after a restart of the master it differs: %s", got)
	}

	atRead(func() { d.run(t, "snapshot", "rm", "/scratch/canceled") })
	d.refuses(t, "it was canceled", "snapshot", "create", "/data/train", "/scratch/canceled")
	d.run(t, "ufs", "set", "/scratch", "quota_bytes=20MiB")
	d.refuses(t, "quota_bytes", "snapshot", "create", "/data/train", "/scratch/large")
	if got := strings.Fields(d.run(t, "ls", "/scratch")); len(got) != 2 {
		t.Errorf("jobs that have failed leave %q", got)
	}
	d.run(t, "fsck")
}
