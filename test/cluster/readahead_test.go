package cluster

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"millrace/gateway/local/localtest"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// distant is a cluster of three hosts over a bucket that answers late.
type distant struct {
	*Cluster

	bucket    *testenv.Bucket
	proxy     *testenv.CountingProxy
	requested sync.Map // the paths of objects
}

// readFunc returns the bytes at a path of the namespace.
type readFunc func(path string) ([]byte, error)

func startDistant(t *testing.T) *distant {
	t.Helper()
	testenv.Require(t, testenv.Fuse)
	server := testenv.StartS3(t)
	d := &distant{bucket: server.Bucket(t, "data"), proxy: testenv.Proxy(t, server.Endpoint)}
	d.Cluster = start(t, 1, 3, func(cfg *Config) {
		ofOwnHosts(cfg)
		noHedges(cfg)
		cfg.Env = append(cfg.Env, "MILLRACE_WORKER_PEER_TIMEOUT=1m") // which would also fetch again
	})
	d.proxy.Inject(func(r *http.Request, op string) (f testenv.Fault) {
		if op == testenv.OpGet {
			d.requested.Store(strings.TrimPrefix(r.URL.Path, "/"+d.bucket.Name), true)
			f.Delay = 30 * time.Millisecond
		}
		return f
	})
	d.addUFS(t, "/", d.bucket.URI(""), server.Options(t), "endpoint="+d.proxy.Endpoint)
	return d
}

// put makes a directory of files, and returns their paths in order.
func (d *distant) put(t *testing.T, dir string, n int, size int64) (paths []string) {
	t.Helper()
	for i := range n {
		paths = append(paths, fmt.Sprintf("/%s/%03d", dir, i))
		d.bucket.Put(t, paths[i][1:], content(paths[i], size))
	}
	d.run(t, "sync", "/")
	return paths
}

// readInOrder compares files, and wants a good part of them requested before they are opened.
func (d *distant) readInOrder(t *testing.T, read readFunc, paths []string, size int64) {
	t.Helper()
	ahead := 0
	for _, p := range paths {
		if _, ok := d.requested.Load(p); ok {
			ahead++
		}
		if got, err := read(p); err != nil || !bytes.Equal(got, content(p, size)) {
			t.Fatalf("%s: %d bytes, which are not its own: %v", p, len(got), err)
		}
	}
	if ahead < len(paths)/4 {
		t.Errorf("%d of %d files were read ahead", ahead, len(paths))
	}
}

func (d *distant) byMount(t *testing.T, host string, flags ...string) readFunc {
	t.Helper()
	m, err := d.AddMount(flags...)
	must.OK(t, err)
	m.Setenv("MILLRACE_CLUSTER_HOST_ID=" + host)
	launch(t, m)
	return func(p string) ([]byte, error) { return os.ReadFile(m.MountPoint + p) }
}

func byHTTP(t *testing.T, prefix, suffix string) readFunc {
	t.Helper()
	return func(p string) ([]byte, error) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+prefix+p+suffix, http.NoBody)
		if err != nil {
			return nil, err
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return nil, err
		}
		defer resp.Body.Close()
		return io.ReadAll(resp.Body)
	}
}

func bySocket(c *localtest.Conn) readFunc {
	return func(p string) ([]byte, error) {
		a, err := c.Call(map[string]any{"op": "read", "items": []map[string]string{{"path": p}}}, nil)
		switch {
		case err != nil:
			return nil, err
		case len(a.Files) == 0:
			return a.Body, nil
		}
		defer a.Files[0].Close()
		return io.ReadAll(io.NewSectionReader(a.Files[0], 0, 1<<30))
	}
}

func TestTinyDirectoriesAreListedTogether(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	const dirs, each = 60, 4
	d := startDistant(t)
	name := func(i int) string { return fmt.Sprintf("/set/%02d/%d", i%dirs*7%dirs, i/dirs) }
	for i := range dirs * each {
		d.bucket.Put(t, name(i)[1:], content(name(i), 100))
	}
	read, before := d.byMount(t, "elsewhere"), d.proxy.Snapshot()
	check := func(i int) {
		if got, err := read(name(i)); err != nil || !bytes.Equal(got, content(name(i), 100)) {
			t.Errorf("%s: %d bytes, which are not its own: %v", name(i), len(got), err)
		}
	}
	for i := range dirs * each {
		check(i)
	}
	if after := d.proxy.Snapshot(); after.List-before.List > dirs/4 || after.Head-before.Head > dirs {
		t.Errorf("requests before: %+v, and after: %+v", before, after)
	}
	d.bucket.Put(t, name(dirs * each)[1:], content(name(dirs*each), 100))
	check(dirs * each) // what the mount has prefetched hides no name
}

func TestReadAheadAcrossFiles(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	d := startDistant(t)
	host := d.Workers()[0]
	gateway, err := d.AddGateway(host, "")
	must.OK(t, err)
	launch(t, gateway)
	socket, err := localtest.Dial(t.Context(), filepath.Join(gateway.Dir, "sock"))
	must.OK(t, err)
	defer socket.Close()
	mount, apart := d.byMount(t, host.Name), d.byMount(t, "elsewhere")

	const files, small, large = 80, 1000, 300 << 10
	for name, c := range map[string]struct {
		read readFunc
		size int64
	}{
		"mount":          {mount, large},
		"no-worker":      {apart, large},
		"no-passthrough": {d.byMount(t, host.Name, "-o", "passthrough=off"), small},
		"s3":             {byHTTP(t, gateway.Address("s3")+"/"+d.bucket.Name, ""), small},
		"webhdfs":        {byHTTP(t, gateway.Address("webhdfs")+"/webhdfs/v1", "?op=OPEN"), large},
		"python":         {bySocket(socket), small},
	} {
		t.Log(name)
		paths := d.put(t, name, files, c.size)
		d.proxy.Reset()
		d.readInOrder(t, c.read, paths, c.size)
		var fetched int64
		for _, r := range d.proxy.Requests() {
			if r.Op == testenv.OpGet && r.Bytes > 1 { // health probes read one byte
				fetched += r.Bytes
			}
		}
		if fetched > files*c.size {
			t.Errorf("%s: %d bytes were fetched for %d", name, fetched, files*c.size)
		}
	}

	t.Log("a program that has no listing")
	cl, err := d.Client(t.Context(), nil)
	must.OK(t, err)
	defer cl.Close()
	defer cl.ReadAhead(nil)()
	d.readInOrder(t, func(p string) ([]byte, error) {
		f, err := cl.Open(t.Context(), p)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		return io.ReadAll(io.NewSectionReader(f, 0, f.Size()))
	}, d.put(t, "unlisted", files, small), small)

	t.Log("Python's prefetch reaches all owners")
	var hinted []map[string]string
	for _, p := range d.put(t, "hinted", 20, small) {
		hinted = append(hinted, map[string]string{"path": p})
	}
	_, err = socket.Call(map[string]any{"op": "prefetch", "files": hinted}, nil)
	must.OK(t, err)
	for _, f := range hinted {
		must.Eventually(t, "the fetch of "+f["path"], func() bool { _, ok := d.requested.Load(f["path"]); return ok })
	}

	t.Log("a worker dies with files that it has read ahead")
	paths := d.put(t, "loss", 2*files, small)
	d.readInOrder(t, mount, paths[:files], small)
	d.Workers()[1].Kill()
	d.readInOrder(t, mount, paths[files:], small)
}
