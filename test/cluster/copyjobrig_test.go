package cluster

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"millrace/client"
	"millrace/internal/attr"
	"millrace/internal/must"
	"millrace/internal/testenv"
)

const manifestName = ".millrace-manifest.jsonl.gz"

// copying is a cluster with a native under-store at /scratch.
type copying struct {
	*native

	cl *client.Client
}

func startCopying(t *testing.T, masters, workers int, change func(*Config)) *copying {
	t.Helper()
	n := prepareNative(t, masters, workers, change).begin(t)
	return &copying{native: n, cl: n.on(t, 0)}
}

// cloud is a bucket behind a proxy.
type cloud struct {
	*testenv.Bucket

	proxy   *testenv.CountingProxy
	options map[string]string
}

func newCloud(t *testing.T, server *testenv.S3, name string) cloud {
	t.Helper()
	b := cloud{Bucket: server.Bucket(t, name), proxy: testenv.Proxy(t, server.Endpoint), options: server.Options(t)}
	b.options["endpoint"] = b.proxy.Endpoint
	return b
}

func (c *copying) bindURI(t *testing.T, at, uri, write string, options map[string]string) {
	t.Helper()
	c.addUFS(t, at, uri, options, "write="+write)
}

func (c *copying) bindCloud(t *testing.T, at string, b cloud, write string) {
	t.Helper()
	c.bindURI(t, at, b.URI(""), write, b.options)
}

func (c *copying) put(t *testing.T, paths ...string) {
	t.Helper()
	for _, p := range paths {
		must.OK(t, writeWhole(bounded(t), c.cl, p, content(p, 1000)))
	}
}

func copyOf(source, target string) client.Copy {
	return client.Copy{Source: source, Target: target}
}

func mirrorOf(source, target string) client.Copy {
	return client.Copy{Source: source, Target: target, Delete: true}
}

// try runs a job to its end, and returns it with the names that failed.
func (c *copying) try(t *testing.T, job client.Copy) (client.Job, []string) {
	t.Helper()
	id, err := c.cl.StartCopy(bounded(t), job)
	must.OK(t, err)
	return await(t, c.cl, id, nil)
}

// copy runs a job that must succeed, and returns its sums of files.
func (c *copying) copy(t *testing.T, job client.Copy) client.JobSums {
	t.Helper()
	j, _ := c.try(t, job)
	if j.State != client.JobSucceeded {
		t.Fatalf("the copy of %s to %s has %s: %s", job.Source, job.Target, j.State, j.Error)
	}
	return j.Files
}

func wantSums(t *testing.T, got, want client.JobSums) {
	t.Helper()
	if want.Listed = want.Loaded + want.AlreadyCached + want.Failed + want.Gone; got != want {
		t.Fatalf("the sums are %+v, want %+v", got, want)
	}
}

// names returns the files below a path.
func (c *copying) names(t *testing.T, dir string) (names []string) {
	t.Helper()
	for e, err := range c.cl.List(bounded(t), dir, client.ListOptions{Recursive: true}) {
		must.OK(t, err)
		if name := strings.TrimPrefix(e.Path, dir+"/"); name != manifestName {
			names = append(names, name)
		}
	}
	return names
}

func (c *copying) wantNames(t *testing.T, dir string, want ...string) {
	t.Helper()
	if got := c.names(t, dir); !slices.Equal(got, want) {
		t.Fatalf("%s has %q, want %q", dir, got, want)
	}
}

// richTree makes a tree with all that a copy must bring back. It has 8 regular files under 9 names.
func richTree(t *testing.T, root string) {
	t.Helper()
	at := func(name string) string { return filepath.Join(root, name) }
	for _, dir := range []string{"a/deep/er", "empty", "only links", "private"} {
		must.OK(t, os.MkdirAll(at(dir), 0o755))
	}
	for name, size := range map[string]int64{
		"a/deep/er/large": inParts, "a/small": 1000, "a.txt": 10, "nothing": 0, "odd ü%41": 5, "private/key": 64, "run.sh": 20, "sparse": 1,
	} {
		putFile(t, at(name), content(name, size))
	}
	for name, target := range map[string]string{"a/up": "../a.txt", "b": "a", "b.1": "/etc/nowhere", "only links/l": "\xfe"} {
		must.OK(t, os.Symlink(target, at(name)))
	}
	for _, err := range []error{
		os.Truncate(at("sparse"), 3<<20), os.Link(at("a/small"), at("private/twin")), unix.Mkfifo(at("pipe"), 0o640),
		unix.Setxattr(at("a.txt"), "user.long", content("xattr", 3000), 0), unix.Setxattr(at("empty"), "user.none", []byte{}, 0),
		os.Chown(at("run.sh"), 1234, 5678), os.Lchown(at("b"), 12, 34), unix.Chmod(at("run.sh"), 0o4750),
		os.Chmod(at("private/key"), 0o400), os.Chmod(at("private"), 0o500), os.Chmod(root, 0o750),
		setACL(at("a.txt"), attr.AccessXattr, sharedACL), setACL(at("a/deep"), attr.AccessXattr, sharedACL), setACL(at("a"), attr.DefaultXattr, sharedACL),
		os.Chtimes(at("a/small"), time.Time{}, time.Unix(1e9, 123456789)), os.Chtimes(at("a"), time.Time{}, time.Unix(-1e8, 5)),
	} {
		must.OK(t, err)
	}
}

const sharedACL = "user::rwx,user:4002:r-x,group::---,group:4000:rwx,mask::r-x,other::---"

func setACL(p, name, text string) error {
	l, err := attr.ParseACL(text)
	return errors.Join(err, unix.Setxattr(p, name, []byte(l), 0))
}

// describeTree returns all that a copy keeps, by name.
func describeTree(t *testing.T, root string) map[string]string {
	t.Helper()
	all, firstNames := map[string]string{}, map[uint64]string{}
	must.OK(t, filepath.WalkDir(root, func(p string, _ fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err != nil {
			return err
		} else if err := unix.Lstat(p, &st); err != nil {
			return err
		}
		name, text := strings.TrimPrefix(p, root), fmt.Sprintf("%o %d:%d", st.Mode, st.Uid, st.Gid)
		if st.Mode&syscall.S_IFMT == syscall.S_IFLNK {
			target, err := os.Readlink(p)
			all[name] = text + " to " + target
			return err
		}
		if st.Mode&syscall.S_IFMT == syscall.S_IFREG {
			if firstNames[st.Ino] == "" {
				firstNames[st.Ino] = name
			}
			data, err := os.ReadFile(p)
			must.OK(t, err)
			text += fmt.Sprintf(" %d bytes %.8x first named %q", len(data), sha256.Sum256(data), firstNames[st.Ino])
		}
		all[name] = fmt.Sprint(text, " at ", st.Mtim, describeXattrs(t, p))
		return nil
	}))
	return all
}

func describeXattrs(t *testing.T, p string) (all []string) {
	t.Helper()
	buf := make([]byte, 4096)
	n, err := unix.Listxattr(p, buf)
	must.OK(t, err)
	for name := range strings.SplitSeq(string(buf[:n]), "\x00") {
		if name != "" && !strings.HasPrefix(name, "user.millrace.") {
			n, err := unix.Getxattr(p, name, buf)
			must.OK(t, err)
			all = append(all, fmt.Sprintf("%s=%.4x", name, sha256.Sum256(buf[:n])))
		}
	}
	slices.Sort(all)
	return all
}

func wantTree(t *testing.T, root string, want map[string]string) {
	t.Helper()
	got, names := describeTree(t, root), maps.Clone(want)
	maps.Copy(names, got)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if got[name] != want[name] {
			t.Errorf("%q is\n%s, want\n%s", name, got[name], want[name])
		}
	}
	if t.Failed() {
		t.FailNow()
	}
}

// inNewMount calls use with the point of a mount that has cached nothing.
func (c *copying) inNewMount(t *testing.T, use func(point string)) {
	t.Helper()
	m := c.mountOn(t, 0)
	use(m.MountPoint)
	must.OK(t, m.Terminate(waitTimeout))
}
