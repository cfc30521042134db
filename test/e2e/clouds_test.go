package e2e_test

import (
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/ufs"
	"millrace/ufs/gcsfs"
)

// filesBelow returns the contents of the files in a tree, by their paths.
func filesBelow(t *testing.T, dir string) map[string][]byte {
	t.Helper()
	files := make(map[string][]byte)
	must.OK(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && !strings.HasPrefix(path, ".millrace-manifest") {
			files[path], err = os.ReadFile(filepath.Join(dir, path))
		}
		return err
	}))
	return files
}

// TestClouds has a tree go from S3 through Azure and Google Cloud Storage to a native path, and changes it in both.
func TestClouds(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	segments, err := os.MkdirTemp("/var/tmp", "millrace") //nolint:usetesting // t.TempDir may be a tmpfs, which is refused
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, os.RemoveAll(segments)) })
	s3, azure, gcs := newStore(t), testenv.StartAzurite(t), testenv.StartFakeGCS(t)
	tree := make(map[string][]byte)
	for key, size := range map[string]int64{"empty": 0, "a.txt": 5, "a/b c+%20/ü?#.bin": 300 << 10, "a/large": 17 << 20} {
		tree[key] = content(key, size)
		s3.Put(t, key, tree[key])
	}
	u := newUpOf(t, "file://"+t.TempDir(), slices.Concat(s3.env(), azure.Env, []string{"MILLRACE_WORKER_DURABLE_DIR=" + segments}), true, "--ufs-opt", "write=through")
	u.Args = append(u.Args, u.cacheOption("2GiB"))
	u.start()
	u.run("ufs", "add", "/s3", s3.URI(""))
	u.run("ufs", "add", "/native", "native:")
	bind := func(path, uri string, c *testenv.Cloud, option string) {
		args := []string{"ufs", "add", path, uri, "--ufs-opt", option}
		for name, value := range c.Options {
			args = append(args, "--ufs-opt", name+"="+value)
		}
		u.run(args...)
	}
	want := func(t *testing.T, path string, files map[string][]byte) {
		t.Helper()
		if got := filesBelow(t, u.MountPoint+path); !maps.EqualFunc(got, files, bytes.Equal) {
			t.Errorf("%s has other files: %q", path, slices.Sorted(maps.Keys(got)))
		}
	}
	from := "/s3"
	for _, cloud := range []struct {
		path string
		*testenv.Cloud
	}{{"/azure", azure}, {"/gcs", gcs}} {
		for _, mode := range []string{"back", "through"} {
			uri, path := cloud.NewURI(), cloud.path+"-"+mode
			bind(path, uri, cloud.Cloud, "write="+mode)
			bind(path+"-seen", strings.Replace(uri, "az://container", "abfss://container@account.dfs.core.windows.net", 1), cloud.Cloud, "freshness=always")
			u.run("copy", from, path+"/tree")
			u.run("copy", from, path+"/changed")
			u.run("flush", path)
			u.run("load", path+"-seen/tree")
			want(t, path+"-seen/tree", tree)
			u.run("snapshot", "create", path+"-seen/changed", "/native"+path)

			dir := u.MountPoint + path + "/changed/"
			f, err := os.OpenFile(dir+"a/large", os.O_WRONLY|os.O_APPEND, 0)
			must.OK(t, err)
			_, err = f.WriteString("more")
			must.OK(t, errors.Join(err, f.Close(), os.Rename(dir+"a/large", dir+"moved"), os.RemoveAll(dir+"a"), os.WriteFile(dir+"a.txt", []byte("new"), 0o644)))
			u.run("flush", path)
			want(t, path+"-seen/changed", map[string][]byte{"empty": {}, "a.txt": []byte("new"), "moved": append(content("a/large", 17<<20), "more"...)})
			want(t, "/native"+path, tree)
			from = path + "/tree"
		}
	}
	u.run("copy", from, "/native/tree")
	want(t, "/native/tree", tree)
}

// TestGatewayShowsMetadataOfClouds reads an object of another writer by S3's protocol.
func TestGatewayShowsMetadataOfClouds(t *testing.T) {
	t.Parallel()
	gcs := testenv.StartFakeGCS(t)
	uri, options := gcs.NewURI(), maps.Clone(gcs.Options)
	options["write"] = "through"
	store, err := gcsfs.Open(t.Context(), ufs.Config{URI: uri, Options: options})
	must.OK(t, err)
	w, _ := ufs.As[ufs.Writer](store)
	headers := map[string]string{"content-type": "text/csv", "content-encoding": "br", "x-amz-meta-license": "cc-by"}
	_, err = w.Put(t.Context(), ufs.Draft{Path: "f", Headers: headers}, ufs.Absent, strings.NewReader("x"), 1)
	must.OK(t, errors.Join(err, store.Close()))
	u := newUpOf(t, uri, []string{"MILLRACE_GATEWAY_S3_BUCKETS=box=/"}, false, "--ufs-opt", "anonymous=true", "--ufs-opt", "endpoint="+options["endpoint"])
	u.start()
	for _, method := range []string{http.MethodGet, http.MethodHead} {
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+u.address("gateway", "s3")+"/box/f", http.NoBody)
		must.OK(t, err)
		r.Close = true
		answer, err := http.DefaultClient.Do(r)
		must.OK(t, err)
		must.OK(t, answer.Body.Close())
		for name, want := range headers {
			if got := answer.Header.Get(name); got != want {
				t.Errorf("%s: %s is %q, want %q", method, name, got, want)
			}
		}
	}
}

// TestLinksOfGcsfuse reads links that no listing has shown before, in each mode, and changes them.
func TestLinksOfGcsfuse(t *testing.T) {
	t.Parallel()
	segments, err := os.MkdirTemp("/var/tmp", "millrace") //nolint:usetesting // t.TempDir may be a tmpfs, which is refused
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, os.RemoveAll(segments)) })
	gcs := testenv.StartFakeGCS(t)
	u := newUpOf(t, "file://"+t.TempDir(), []string{"MILLRACE_WORKER_DURABLE_DIR=" + segments}, true, "--ufs-opt", "write=through")
	u.start()
	u.run("ufs", "add", "/native", "native:")
	for _, mode := range []string{"read-only", "through", "back"} {
		uri, options := gcs.NewURI(), maps.Clone(gcs.Options)
		options["write"] = "through"
		store, err := gcsfs.Open(t.Context(), ufs.Config{URI: uri, Options: options})
		must.OK(t, err)
		w, _ := ufs.As[ufs.Writer](store)
		for name, target := range map[string]string{"blobs/3f9a": "", "v1/config": "../blobs/3f9a", "stable": "v1", "latest": "stable", "next": "v1"} {
			d, data := ufs.Draft{Path: name}, "weights"
			if target != "" {
				d.Headers, data = map[string]string{"x-amz-meta-gcsfuse_symlink_target": target}, ""
			}
			_, err := w.Put(t.Context(), d, ufs.Absent, strings.NewReader(data), int64(len(data)))
			must.OK(t, err)
		}
		must.OK(t, store.Close())
		path := "/" + mode
		u.run("ufs", "add", path, uri, "--ufs-opt", "write="+mode, "--ufs-opt", "anonymous=true", "--ufs-opt", "endpoint="+options["endpoint"])
		u.run("ufs", "add", path+"-cold", uri, "--ufs-opt", "anonymous=true", "--ufs-opt", "endpoint="+options["endpoint"])
		u.run("copy", path+"-cold", "/copy-"+mode)
		u.run("ufs", "add", path+"-unseen", uri, "--ufs-opt", "anonymous=true", "--ufs-opt", "endpoint="+options["endpoint"])
		u.run("snapshot", "create", "--no-copy", path+"-unseen", "/native/"+mode)
		for _, copied := range []string{"/copy-" + mode, "/native/" + mode} {
			if target, err := os.Readlink(u.MountPoint + copied + "/latest"); target != "stable" {
				t.Errorf("in %s a link to a directory leads to %q: %v", copied, target, err)
			}
		}
		if got := u.run("cat", path+"/latest/config") + " " + u.run("ls", path+"/next"); got != "weights config\n" {
			t.Errorf("%s: the commands print %q", mode, got)
		}
		dir := u.MountPoint + path
		if mode != "read-only" {
			must.OK(t, errors.Join(os.Rename(dir+"/v1/config", dir+"/v1/moved"), os.Remove(dir+"/next"), os.WriteFile(dir+"/next", []byte("file"), 0o644)))
			u.run("flush", path)
			must.OK(t, os.Rename(dir+"/v1/moved", dir+"/v1/config"))
			if got := u.run("cat", path+"/next"); got != "file" {
				t.Errorf("%s: what has replaced a link reads as %q", mode, got)
			}
		}
		target, err := os.Readlink(dir + "/latest/config")
		data, failed := os.ReadFile(dir + "/latest/config")
		if target != "../blobs/3f9a" || string(data) != "weights" {
			t.Errorf("%s: the link leads to %q with %q: %v, %v", mode, target, data, err, failed)
		}
	}
	must.OK(t, gcs.Emulator.Put(t.Context(), "odd//key", strings.NewReader("x"), 1))
	u.run("ufs", "add", "/odd", gcs.Emulator.URI, "--ufs-opt", "anonymous=true", "--ufs-opt", "endpoint="+gcs.Options["endpoint"])
	if _, err := u.try("snapshot", "create", "--no-copy", "/odd", "/native/odd"); err == nil || !strings.Contains(err.Error(), "odd//key") {
		t.Errorf("a snapshot of a key that is no path: %v", err)
	}
}
