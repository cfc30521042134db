package upgrade

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"millrace/block"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/launch/process"
	"millrace/test/harness"
)

// cluster is one that is upgraded. startCluster gives it a release, a mount and an S3 server.
type cluster struct {
	*harness.Cluster

	t       *testing.T
	release testenv.Release
	secure  bool
	mount   *harness.Process
	server  *testenv.S3
	proxy   *testenv.CountingProxy // before the server
	faults  sync.Map               // of testenv.Fault, by "OP BUCKET"

	listings []listing
	trees    map[string]string // what describe has said of some directories
}

// listing is what a command of the release has printed as JSON.
type listing struct {
	args     []string
	value    any
	volatile []string // names of the fields that may change
}

func startCluster(t *testing.T, release testenv.Release, secure bool) *cluster {
	t.Helper()
	testenv.Require(t, testenv.Fuse)
	c := &cluster{t: t, release: release, secure: secure, server: testenv.StartS3(t), trees: map[string]string{}}
	c.proxy = testenv.Proxy(t, c.server.Endpoint)
	c.proxy.Inject(func(r *http.Request, op string) testenv.Fault {
		fault, _ := c.faults.LoadOrStore(op+" "+strings.Split(r.URL.Path, "/")[1], testenv.Fault{})
		return fault.(testenv.Fault) //nolint:forcetypeassert // nothing else is stored
	})
	cfg := harness.Config{
		Binary: binaryOf(t, release), Dir: t.TempDir(), Masters: 3, Workers: 3, Cache: "256MiB", Hosts: true, Secure: secure, LocalRoots: []string{os.TempDir()},
		Env: append(c.server.Env(), clientEnv()...),
	}
	if release.AtLeast(testenv.ThirdRelease) {
		cfg.Workers, cfg.WorkerTOML = block.Shards+1, fmt.Sprintf("durable_dir = %q", durableDir(t))
	}
	if secure {
		c.Cluster = c.withCertificates(cfg)
	} else {
		made, err := harness.New(cfg)
		must.OK(t, err)
		c.Cluster = made
	}
	c.EndWith(t)
	must.OK(t, c.Start(bounded(t)))
	if secure {
		c.run("access", "grant", harness.MountName, "write", "/")
	}
	c.addMount()
	return c
}

// withCertificates makes a cluster whose CA, masters and workers have their certificates from the release.
func (c *cluster) withCertificates(cfg harness.Config) *harness.Cluster {
	c.t.Helper()
	certs := func(args ...string) {
		_, err := harness.Run(bounded(c.t), process.Program{Binary: cfg.Binary}, append([]string{"certs", "--ca", cfg.CA}, args...)...)
		must.OK(c.t, err)
	}
	cfg.CA = filepath.Join(c.t.TempDir(), "ca")
	certs("init")
	made, err := harness.New(cfg)
	must.OK(c.t, err)
	for _, p := range made.Processes() {
		role, _, _ := strings.Cut(p.Name, "-")
		host, _, _ := strings.Cut(p.HTTP, ":")
		must.OK(c.t, harness.Empty(p.SecurityDir()))
		certs("issue", role, p.Name, "--dir", p.SecurityDir(), "--host", host)
	}
	return made
}

func (c *cluster) run(args ...string) string {
	c.t.Helper()
	out, err := c.Run(bounded(c.t), args...)
	must.OK(c.t, err)
	return strings.TrimSpace(out)
}

func (c *cluster) runJSON(into any, args ...string) {
	c.t.Helper()
	must.OK(c.t, json.Unmarshal([]byte(c.run(slices.Concat(args, []string{"-o", "json"})...)), into))
}

// await runs a command until it prints all parts.
func (c *cluster) await(args []string, parts ...string) {
	c.t.Helper()
	must.OK(c.t, harness.Until(bounded(c.t), func() error {
		out := c.run(args...)
		for _, part := range parts {
			if !strings.Contains(out, part) {
				return fmt.Errorf("%s does not say %q:\n%s", args, part, out)
			}
		}
		return nil
	}))
}

// bucket makes a bucket with objects, each of which holds its key, and binds it to the path of its name.
func (c *cluster) bucket(name string, keys []string, options ...string) *testenv.Bucket {
	c.t.Helper()
	b := c.server.Bucket(c.t, name)
	b.PutMany(c.t, len(keys), func(i int) (string, []byte) { return keys[i], []byte(keys[i]) })
	c.bindBucket("/"+name, b, options...)
	return b
}

func (c *cluster) bindBucket(path string, b *testenv.Bucket, options ...string) {
	c.t.Helper()
	c.bind(path, b.URI(""), append(options, "endpoint="+c.proxy.Endpoint)...)
}

func (c *cluster) bind(path, uri string, options ...string) {
	c.t.Helper()
	args := []string{"ufs", "add", path, uri}
	for _, option := range options {
		args = append(args, "--ufs-opt", option)
	}
	c.run(args...)
	c.run("status", "--wait", waitTimeout.String())
	if c.mount != nil && c.release != "" {
		c.restartMount() // which may have cached the root, or be read-only so far
	}
}

// inject has all requests of an operation on a bucket meet a fault.
func (c *cluster) inject(op string, b *testenv.Bucket, fault testenv.Fault) {
	c.faults.Store(op+" "+b.Name, fault)
}

// requests counts those of an operation on the objects of a bucket.
func (c *cluster) requests(op string, b *testenv.Bucket) (n int) {
	for _, r := range c.proxy.Requests() {
		if r.Op == op && strings.HasPrefix(r.Path, "/"+b.Name+"/") {
			n++
		}
	}
	return n
}

// sh runs a script in a directory of the mount, which it makes if it is missing.
func (c *cluster) sh(dir, script string) string {
	c.t.Helper()
	cmd := exec.CommandContext(bounded(c.t), "bash", "-euo", "pipefail", "-c", `mkdir -p "$0"; cd "$0"; `+script, c.path(dir))
	out, err := cmd.CombinedOutput()
	if err != nil {
		c.t.Fatalf("in %s: %s: %v\n%s", dir, script, err, out)
	}
	return string(out)
}

// path returns where the mount shows a path of the namespace.
func (c *cluster) path(name string) string { return filepath.Join(c.mount.MountPoint, name) }

const (
	checksums = `find . -type f -exec sha256sum {} + | sort`
	// describe prints the names, attributes and bytes of a tree.
	describe = `find . -type f -printf '%p %m %U:%G %n %T@\n' -o -printf '%p %y %m %U:%G %l\n' | sort; ` + checksums
)

// keepTree runs a script in a directory, which must then stay as it is.
func (c *cluster) keepTree(dir, script string) {
	c.t.Helper()
	c.sh(dir, script)
	c.trees[dir] = c.sh(dir, describe)
}

func (c *cluster) compareTrees() {
	c.t.Helper()
	for dir, want := range c.trees {
		if got := c.sh(dir, describe); got != want {
			c.t.Errorf("%s is\n%swant\n%s", dir, got, want)
		}
	}
}

// keepListing has what a command prints stay as it is, except for some fields. Later builds may add fields.
func (c *cluster) keepListing(command string, volatile ...string) {
	c.t.Helper()
	l := listing{args: strings.Fields(command), volatile: volatile}
	c.runJSON(&l.value, l.args...)
	if list, ok := l.value.([]any); ok && len(list) == 0 {
		c.t.Fatalf("%s lists nothing", command)
	}
	c.listings = append(c.listings, l)
}

// compareListings waits for each, since some have what workers report.
func (c *cluster) compareListings() {
	c.t.Helper()
	for _, l := range c.listings {
		must.OK(c.t, harness.Until(bounded(c.t), func() error {
			var got any
			c.runJSON(&got, l.args...)
			if jobs, ok := got.([]any); ok && l.args[0] == "jobs" && c.release == testenv.ThirdRelease { // it lists no snapshots as jobs
				got = slices.DeleteFunc(jobs, func(j any) bool { return strings.Contains(fmt.Sprint(j), " id:snapshot-") })
			}
			return errors.Join(l.compare(strings.Join(l.args, " ")+": ", got, l.value)...)
		}))
	}
}

func (l listing) compare(where string, got, want any) (differences []error) {
	switch want := want.(type) {
	case map[string]any:
		fields, _ := got.(map[string]any)
		for name, value := range want {
			if !slices.Contains(l.volatile, name) {
				differences = append(differences, l.compare(where+"."+name, fields[name], value)...)
			}
		}
		return differences
	case []any:
		if items, _ := got.([]any); len(items) == len(want) {
			for i, item := range items {
				differences = append(differences, l.compare(fmt.Sprintf("%s[%d]", where, i), item, want[i])...)
			}
			return differences
		}
	default:
		if got == want {
			return nil
		}
	}
	return []error{fmt.Errorf("%s is %v, want %v", where, got, want)}
}
