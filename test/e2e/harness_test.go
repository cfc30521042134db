package e2e_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/launch/process"
	"millrace/test/harness"
)

// waitTimeout bounds every wait for something that must happen: it is generous,
// since it only decides how long a broken build takes to fail.
const waitTimeout = 60 * time.Second

// binary is the millrace that TestMain built.
var binary string

func TestMain(m *testing.M) {
	if os.Getenv(mapperEnv) != "" {
		if err := serveMappings(); err != nil {
			fmt.Fprintln(os.Stderr, "mapper:", err)
			os.Exit(1)
		}
		return
	}
	// A memory tier would stay in /dev/shm; tests of it say --memory.
	if err := os.Setenv("MILLRACE_WORKER_MEMORY", "0"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(testenv.WithProgram(func(program string) int {
		binary = program
		defer server.stop()
		return m.Run()
	}))
}

// server is the S3 server of all tests. The first that needs it starts it.
var server sharedServer

type sharedServer struct {
	*testenv.S3Process
	once    sync.Once
	dir     string
	err     error
	buckets atomic.Int64
}

// bucket makes a bucket that lasts as long as the test.
func (s *sharedServer) bucket(t *testing.T) *testenv.Bucket {
	t.Helper()
	testenv.Require(t, testenv.S3Server)
	s.once.Do(func() {
		if s.dir, s.err = os.MkdirTemp("", "millrace-s3-"); s.err == nil { //nolint:usetesting // it outlives the test
			s.S3Process, s.err = testenv.LaunchS3(context.WithoutCancel(t.Context()), s.dir)
		}
	})
	must.OK(t, s.err)
	b := s.Bucket(t, fmt.Sprint("bucket-", s.buckets.Add(1)))
	t.Cleanup(func() { _ = os.RemoveAll(s.BucketDir(b.Name)) }) // stop removes what a late request adds
	return b
}

func (s *sharedServer) stop() {
	if s.S3Process != nil {
		if err := s.Stop(); err != nil {
			fmt.Fprintln(os.Stderr, "the S3 server:", err)
		}
	}
	_ = os.RemoveAll(s.dir) // it is a temporary one
}

// ownMounts begins a shell's command in a mount namespace of its own: it lets go
// of the copies of other tests' mounts, which would not end while it has them.
const ownMounts = `umount -l -a -t fuse.millrace 2>/dev/null; `

// store is a bucket behind a proxy of its own, which counts.
type store struct {
	*testenv.Bucket
	proxy   *testenv.CountingProxy
	objects map[string]int64 // key -> size, as put by fill
	options []string         // further arguments when a cluster binds it
}

func newStore(t *testing.T) *store {
	t.Helper()
	b := server.bucket(t)
	return &store{Bucket: b, proxy: testenv.Proxy(t, b.S3.Endpoint), objects: map[string]int64{}}
}

// fill puts an object of each size, its content a function of its key.
func (s *store) fill(t *testing.T, prefix string, sizes ...int64) {
	t.Helper()
	keys := make([]string, len(sizes))
	for i, n := range sizes {
		keys[i] = fmt.Sprintf("%s/%04d.bin", prefix, i)
		s.objects[keys[i]] = n
	}
	s.PutMany(t, len(sizes), func(i int) (string, []byte) { return keys[i], content(keys[i], sizes[i]) })
}

func (s *store) bytes() (n int64) {
	for _, size := range s.objects {
		n += size
	}
	return n
}

// contents has a *rig.Content for each key and size, since readers check the same objects again and again.
var contents sync.Map

func contentOf(key string, size int64) *rig.Content {
	id := fmt.Sprint(size, " ", key)
	c, ok := contents.Load(id)
	if !ok {
		c, _ = contents.LoadOrStore(id, rig.NewContent(key, size))
	}
	return c.(*rig.Content)
}

func content(key string, size int64) []byte {
	b := make([]byte, size)
	contentOf(key, size).ReadAt(b, 0)
	return b
}

// buffers has room for a read, and for the bytes that it should yield.
type buffers struct{ got, want [1 << 20]byte }

var spareBuffers = sync.Pool{New: func() any { return new(buffers) }}

// compare reads to the end, and compares that with the object's content.
func compare(r io.Reader, key string, size int64) error {
	return compareWith(r, key, contentOf(key, size), size)
}

func compareWith(r io.Reader, key string, want *rig.Content, size int64) error {
	b := spareBuffers.Get().(*buffers)
	defer spareBuffers.Put(b)
	for off := int64(0); ; {
		n, err := r.Read(b.got[:])
		if off+int64(n) > size {
			return fmt.Errorf("%s has more than %d bytes", key, size)
		}
		if wrong := want.Check(b.got[:n], off, b.want[:]); wrong != nil {
			return fmt.Errorf("%s: %w", key, wrong)
		}
		switch off += int64(n); {
		case err == nil:
		case !errors.Is(err, io.EOF):
			return fmt.Errorf("%s: %w", key, err)
		case off < size:
			return fmt.Errorf("%s has %d bytes, want %d", key, off, size)
		default:
			return nil
		}
	}
}

// env is the environment of a millrace that uses the store through the proxy.
func (s *store) env() []string {
	return append(s.S3.Env(), "AWS_ENDPOINT_URL="+s.proxy.Endpoint)
}

// cli runs commands of the tool against a cluster.
type cli struct {
	t       *testing.T
	env     []string
	masters string // empty: the default
}

// up is one `millrace up`, which may be killed and started again. Changes of its fields take
// effect at the next start.
type up struct {
	cli
	*harness.Up
}

// newUp describes an `up` on the store with directories of its own; start
// runs it. mounted says whether there is a FUSE mount.
func newUp(t *testing.T, s *store, mounted bool, args ...string) *up {
	t.Helper()
	return newUpOf(t, s.URI(""), s.env(), mounted, args...)
}

// newUpOf is newUp for any under-store.
func newUpOf(t *testing.T, uri string, env []string, mounted bool, args ...string) *up {
	t.Helper()
	var point string
	if mounted {
		testenv.Require(t, testenv.Fuse, testenv.Root)
		point = filepath.Join(t.TempDir(), "mnt")
		must.OK(t, os.Mkdir(point, 0o700))
	}
	u := &up{cli{t: t, env: env}, harness.NewUp(process.Program{Binary: binary}, t.TempDir(), uri, point, args...)}
	u.Data = filepath.Join(t.TempDir(), "data") // apart from the log: tests fill its disk, and give it to other users
	u.EndWith(t)
	return u
}

// cacheOption is the --cache argument for a cache of that size in the data
// directory.
func (u *up) cacheOption(size string) string {
	return "--cache=" + filepath.Join(u.Data, "cache") + ":" + size
}

func (u *up) start() {
	u.t.Helper()
	u.Program.Env = u.env
	must.OK(u.t, u.Launch(bounded(u.t)))
	u.masters = u.Masters
}

// address returns one address of addresses.json.
func (u *up) address(role, name string) string {
	u.t.Helper()
	address, err := u.Lookup(role, name)
	must.OK(u.t, err)
	return address
}

// role returns one of its roles, for its metrics.
func (u *up) role(name string) *role {
	u.t.Helper()
	r := &role{&harness.Process{}, u.t}
	r.Name, r.HTTP = name, u.address(name, "http")
	return r
}

// stop ends the process as Ctrl-C does, and requires that it ends cleanly.
func (u *up) stop() {
	u.t.Helper()
	must.OK(u.t, u.Terminate(waitTimeout))
	u.ReservePorts(u.t.Context())
}

// kill ends the process as kill -9 does, and waits until it is gone.
func (u *up) kill() {
	u.Kill()
	u.ReservePorts(u.t.Context())
}

// tool returns the program that runs commands against the cluster.
func (u *cli) tool() process.Program {
	tool := process.Program{Binary: binary, Env: u.env}
	if u.masters != "" {
		tool.Masters = []string{u.masters}
	}
	return tool
}

// addMount starts another mount of the cluster, which must stop cleanly when the test ends.
func (u *cli) addMount(t *testing.T, flags ...string) (point string) {
	t.Helper()
	p, err := harness.NewMount(bounded(t), u.tool(), t.TempDir(), t.TempDir(), flags...)
	must.OK(t, err)
	p.EndWith(t)
	must.OK(t, p.Launch(bounded(t)))
	t.Cleanup(func() { must.OK(t, p.Terminate(waitTimeout)) })
	return p.MountPoint
}

// try runs `millrace args...` against the cluster.
func (u *cli) try(args ...string) (stdout string, err error) { return u.tryAs(nil, args...) }

// tryAs is try by a command that runs the program.
func (u *cli) tryAs(wrap []string, args ...string) (stdout string, err error) {
	tool := u.tool()
	tool.Enter = wrap
	return harness.Run(u.t.Context(), tool, args...)
}

// run is try for commands that must succeed.
func (u *cli) run(args ...string) string {
	u.t.Helper()
	out, err := u.try(args...)
	if err != nil {
		u.t.Fatal(err)
	}
	return out
}

// query runs a command with JSON output and decodes it into v.
func (u *cli) query(v any, args ...string) {
	u.t.Helper()
	out := u.run(append(args, "-o", "json")...)
	if err := json.Unmarshal([]byte(out), v); err != nil {
		u.t.Fatalf("millrace %s printed no JSON: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// The promised fields of the JSON that the tests look at.
type (
	usage struct {
		Files       int64 `json:"files"`
		Bytes       int64 `json:"bytes"`
		CachedBytes int64 `json:"cached_bytes"`
	}
	status struct {
		ClusterID string `json:"cluster_id"`
		Leader    string `json:"leader"`
		Workers   []struct {
			ID    string `json:"id"`
			State string `json:"state"`
			Tiers []struct {
				Medium        string `json:"medium"`
				Dir           string `json:"dir"`
				CapacityBytes int64  `json:"capacity_bytes"`
				UsedBytes     int64  `json:"used_bytes"`
				HeldBytes     *int64 `json:"held_bytes"`
				State         string `json:"state"`
			} `json:"tiers"`
		} `json:"workers"`
		Counters struct {
			BytesServed  int64            `json:"bytes_served"`
			UFSBytesRead int64            `json:"ufs_bytes_read"`
			UFSRequests  map[string]int64 `json:"ufs_requests"`
			EvictedBytes int64            `json:"evicted_bytes"`
		} `json:"counters"`
	}
	sums struct {
		Listed        int64 `json:"listed"`
		Loaded        int64 `json:"loaded"`
		AlreadyCached int64 `json:"already_cached"`
		Failed        int64 `json:"failed"`
		Gone          int64 `json:"gone"`
	}
	job struct {
		ID    string `json:"id"`
		State string `json:"state"`
		Files sums   `json:"files"`
		Bytes sums   `json:"bytes"`
		Error string `json:"error"`
	}
)

func (u *cli) status() (s status) {
	u.t.Helper()
	u.query(&s, "status")
	return s
}

func (u *cli) cached() usage {
	u.t.Helper()
	return u.cachedBelow("/")
}

func (u *cli) cachedBelow(path string) usage {
	u.t.Helper()
	var d usage
	u.query(&d, "du", path, "--cached")
	return d
}

// bounded returns a context that ends after waitTimeout.
func bounded(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	t.Cleanup(cancel)
	return ctx
}

// eventually waits until the condition holds; it fails the test with what the
// condition last said.
func eventually(t *testing.T, what string, condition func() error) {
	t.Helper()
	if err := harness.Until(bounded(t), condition); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

// readAll reads every object of the store below the mount and compares it.
func (u *up) readAll(s *store) {
	u.t.Helper()
	for key, size := range s.objects {
		if err := compareFile(filepath.Join(u.MountPoint, key), key, size); err != nil {
			u.t.Error(err)
		}
	}
}

// compareFile reads a file to its end and compares it with the object's
// content. The kernel gives up its pages of the file before, or it would
// answer alone.
func compareFile(path, key string, size int64) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	if err := unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED); err != nil {
		return errors.Join(err, f.Close())
	}
	return errors.Join(compare(f, key, size), f.Close())
}
