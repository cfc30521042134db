package e2e_test

import (
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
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
