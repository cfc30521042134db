package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testenv"
)

// lookOf describes each name below a local directory by its mode, time, extended attributes and contents.
func lookOf(t *testing.T, root string) map[string]string {
	t.Helper()
	all := make(map[string]string)
	must.OK(t, filepath.WalkDir(root, func(p string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if target, notLink := os.Readlink(p); notLink == nil {
			all[p[len(root):]] = "-> " + target
		} else if err == nil {
			data, _ := os.ReadFile(p)
			all[p[len(root):]] = fmt.Sprint(info.Mode(), " ", info.ModTime().Unix(), " ", describeXattrs(t, p), " ", string(data))
		}
		return err
	}))
	return all
}

// oddTree makes a directory with all that a copy has to keep.
func oddTree(t *testing.T, links bool) string {
	t.Helper()
	root, then := t.TempDir()+"/tree", time.Unix(1e9, 0)
	must.OK(t, errors.Join(os.MkdirAll(root+"/bin", 0o750), os.Mkdir(root+"/empty", 0o700), os.WriteFile(root+"/key", []byte("secret"), 0o600),
		os.WriteFile(root+"/bin/run", []byte("#!"), 0o755), unix.Setxattr(root+"/key", "user.origin", []byte("here"), 0)))
	if links {
		must.OK(t, errors.Join(os.Symlink("bin/run", root+"/start"), os.Symlink("bin", root+"/current"), os.Symlink("/usr/bin/env", root+"/absolute"),
			os.Symlink("gone", root+"/broken")))
	}
	must.OK(t, os.Chmod(root+"/bin", 0o550))
	for _, p := range []string{"/key", "/bin/run", "/bin", "/empty", ""} {
		must.OK(t, os.Chtimes(root+p, then, then))
	}
	return root
}

func transfersAreWhole(t *testing.T, u *uploading) {
	through := u.newBucket(t)
	u.addUFS(t, "/whole", "native:", nil, "copies=1")
	u.addUFS(t, "/dir", "file://"+t.TempDir(), nil, "write=through")
	u.addUFS(t, "/through", through.bucket.URI(""), through.bucket.S3.Options(t), "write=through")
	wantCopy := func(at, like string) {
		t.Helper()
		into := t.TempDir()
		for range 2 { // the second run finds its own links and closed directories
			u.run(t, "get", "-r", at, into)
			if got, want := lookOf(t, into+"/tree"), lookOf(t, like); !maps.Equal(got, want) {
				t.Fatalf("%s has\n%q, want\n%q", at, got, want)
			}
		}
	}
	linked, plain := oddTree(t, true), oddTree(t, false)
	u.run(t, "put", "-r", linked, "/whole/")
	wantCopy("/whole/tree", linked)
	for _, p := range []string{"absolute", "broken"} {
		u.refuses(t, "symbolic link", "cat", "/whole/tree/"+p)
		u.refuses(t, "symbolic link", "get", "/whole/tree/"+p, t.TempDir())
	}
	u.run(t, "mv", "/whole/tree", "/back/")
	u.run(t, "flush")
	wantCopy("/back/tree", linked)
	u.run(t, "mv", "/back/tree", "/dir/")
	wantCopy("/dir/tree", linked)
	u.refuses(t, "symbolic link", "cat", "/dir/tree/absolute")
	u.run(t, "put", "-r", plain, "/whole/")
	u.run(t, "mv", "/whole/tree", "/through/")
	wantCopy("/through/tree", plain)

	// What cannot be kept fails the command. A link that would lead nowhere is copied as its file.
	u.refuses(t, "no symbolic links", "put", "-r", linked, "/through/other")
	wantPath(t, u.cl, "/through/other/start", []byte("#!"))
	must.OK(t, errors.Join(unix.Mkfifo(plain+"/empty/pipe", 0o600), os.Symlink("../key", plain+"/empty/up")))
	u.refuses(t, "pipe", "put", "-r", plain+"/empty", "/whole/")
	wantPath(t, u.cl, "/whole/empty/up", []byte("secret"))

	// A link of an earlier run leads no file out of the destination.
	into, outside := t.TempDir(), t.TempDir()
	must.OK(t, os.Symlink(outside, into+"/bin"))
	must.OK(t, os.Symlink(into, into+"/tree"))
	u.refuses(t, "not a directory", "get", "-r", "/dir/tree", into)
	if led, _ := os.ReadDir(outside); len(led) > 0 {
		t.Errorf("the link has led %v outside", led)
	}

	u.putWithMetadata(t, "labels", "{}", map[string]string{"license": "cc-by"})
	s3API, tags := u.bucket.S3.Client(), []types.Tag{{Key: new("keep for"), Value: new("a+b 1")}}
	must.OK(t, second(s3API.PutObjectTagging(t.Context(), &s3.PutObjectTaggingInput{
		Bucket: &u.bucket.Name, Key: new("labels"), Tagging: &types.Tagging{TagSet: tags},
	})))
	u.run(t, "sync", "/back")
	u.refuses(t, "x-amz-meta-license", "mv", "/back/labels", "/dir/")
	u.run(t, "mv", "/back/labels", "/whole/")
	u.run(t, "mv", "/whole/labels", "/through/")
	f, err := u.cl.Open(bounded(t), "/through/labels")
	must.OK(t, err)
	defer f.Close()
	if headers, err := f.Metadata(bounded(t), client.MetadataOptions{}); headers["x-amz-meta-license"] != "cc-by" {
		t.Errorf("the moved object has %v, %v", headers, err)
	}
	moved, err := through.bucket.S3.Client().GetObjectTagging(t.Context(), &s3.GetObjectTaggingInput{Bucket: &through.bucket.Name, Key: new("labels")})
	must.OK(t, err)
	if !reflect.DeepEqual(moved.TagSet, tags) {
		t.Errorf("the moved object has the tags %v", moved.TagSet)
	}
}

// The bucket does not take the index, so only Raft has the modes when the leader is lost.
func TestWriteThroughKeepsAttributes(t *testing.T) {
	t.Parallel()
	w := start(t, 1, 1, roomForDrafts).bindBucket(t)
	m, then, data := w.mount(t), time.Unix(1e9, 0), []byte("secret")
	must.OK(t, errors.Join(os.Mkdir(in(m, "plain"), 0o755), os.WriteFile(in(m, "plain/f"), data, 0o666), os.Chmod(in(m, "plain/f"), 0o644)))
	cl := w.on(t, 0)
	if e, err := cl.Stat(bounded(t), "/plain/f", client.StatOptions{}); err != nil || e.Attr != nil {
		t.Errorf("a plain object has a line: %+v, %v", e, err)
	}
	w.proxy.Inject(func(r *http.Request, _ string) testenv.Fault {
		return testenv.Fault{Disconnect: r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, indexObject)}
	})
	must.OK(t, errors.Join(os.Mkdir(in(m, "keys"), 0o700), os.WriteFile(in(m, "keys/tmp"), data, 0o600), os.Rename(in(m, "keys/tmp"), in(m, "keys/key")),
		os.WriteFile(in(m, "keys/key"), []byte("another"), 0o644), os.WriteFile(in(m, "run"), data, 0o644), os.Chmod(in(m, "run"), 0o755),
		os.WriteFile(in(m, "run"), []byte("#!"), 0o644), os.Chtimes(in(m, "run"), then, then),
		os.WriteFile(in(m, "again"), data, 0o600), os.Remove(in(m, "again")), os.WriteFile(in(m, "again"), data, 0o644),
		os.WriteFile(in(m, "replaced"), data, 0o600), os.Rename(in(m, "plain/f"), in(m, "replaced"))))
	want := map[string]string{"keys": "drwx------", "keys/key": "-rw-------", "run": "-rwxr-xr-x 1000000000", "again": "-rw-r--r--", "replaced": "-rw-r--r--"}
	check := func(root string) {
		t.Helper()
		for p, look := range want {
			wantLook(t, root+"/"+p, look)
		}
	}
	check(m.MountPoint)
	w.Masters()[0].Kill()
	launch(t, w.Masters()[0])
	w.awaitServing(t)
	check(w.mount(t).MountPoint)
	w.holds(t, "/"+indexObject, nil)

	w.proxy.Inject(nil)
	eventually(t, "the index is saved", func() bool {
		index, _ := w.object(t.Context(), "/"+indexObject)
		return index != nil
	})
	w.addUFS(t, "/other", w.bucket.URI(""), w.bucket.S3.Options(t), "write=through")
	check(in(m, "other"))

	// Nobody can open private files by planting or removing an index.
	for _, err := range []error{
		os.WriteFile(in(m, "keys/"+indexObject), data, 0o644), os.Rename(in(m, "again"), in(m, "keys/"+indexObject)),
	} {
		wantError(t, err, unix.EINVAL)
	}
	wantError(t, cl.Remove(bounded(t), "/"+indexObject, client.RemoveOptions{}), client.ErrInvalid)
}

func TestReplicasGrowWithTheCluster(t *testing.T) {
	t.Parallel()
	n := prepareNative(t, 1, 3, nil)
	launch(t, n.Masters()[0])
	launch(t, n.Workers()[0])
	n.awaitServing(t)
	n.run(t, "ufs", "add", "/grows", "native:")
	n.run(t, "ufs", "add", "/pinned", "native:")
	n.run(t, "ufs", "set", "/pinned", "copies=1")
	launch(t, n.Workers()[1])
	launch(t, n.Workers()[2])
	copies := make(map[string]string)
	eventually(t, "it has three replicas", func() bool {
		n.admin(t, func(ctx context.Context, cl *client.Client) error {
			all, err := cl.ListUFS(ctx)
			for _, m := range all {
				copies[m.Path] = m.Options["copies"]
			}
			return err
		})
		return copies["/grows"] == "3"
	})
	if copies["/pinned"] != "1" {
		t.Errorf("a number that was set has become %s", copies["/pinned"])
	}
}
