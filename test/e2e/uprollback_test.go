package e2e_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/internal/testmode"
)

// namesBelow returns the paths of all that is below dir.
func namesBelow(t *testing.T, dir string) (names []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		names = append(names, path)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// TestFailedFirstUp: a first start that fails, also at its last step, leaves all directories
// as they were, so that the second can use them for another under-store. A later start that
// fails removes nothing.
func TestFailedFirstUp(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before []string // files of the user, and directories, which end in a slash
		args   []string
		long   bool
	}{
		"directories in use": {before: []string{"a/data/notes", "a/data/worker/", "b/cache/lost+found/"}},
		"in the background":  {args: []string{"--background"}},
		"several processes":  {args: []string{"--num-workers=2"}, long: true},
	} {
		t.Run(name, func(t *testing.T) {
			if c.long {
				testmode.Long(t)
			}
			t.Parallel()
			root := t.TempDir()
			for _, name := range c.before {
				dir, file := filepath.Split(name)
				err := os.MkdirAll(filepath.Join(root, dir), 0o700)
				if err == nil && file != "" {
					err = os.WriteFile(filepath.Join(root, name), nil, 0o600)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			u := newUpOf(t, localDir(t), nil, false, "--cache="+filepath.Join(root, "b/cache")+":64MiB")
			u.Data = filepath.Join(root, "a/data")
			// The gateway starts when the under-store is bound and the cache belongs to the cluster.
			failing := &cli{t: t, env: []string{"MILLRACE_GATEWAY_S3_CREDENTIALS_FILE=" + filepath.Join(root, "no-keys")}}
			fail := func(uri string, args ...string) {
				t.Helper()
				_, err := failing.try(slices.Concat([]string{"up", uri, "--data-dir", u.Data, "--random-ports"}, u.Args, args)...)
				says(t, err, "no-keys")
			}

			before := namesBelow(t, root)
			fail(localDir(t), c.args...)
			if d := cmp.Diff(before, namesBelow(t, root)); d != "" {
				t.Errorf("after a first start that failed (-before +after):\n%s", d)
			}
			if len(c.before) == 0 {
				return
			}
			u.start()
			u.stop()
			fail(u.URI)
			for _, name := range []string{"a/data/up.json", "a/data/master/state.db", "a/data/worker/id", "b/cache/format"} {
				if _, err := os.Stat(filepath.Join(root, name)); err != nil {
					t.Errorf("after a later start that failed: %v", err)
				}
			}
		})
	}
}
