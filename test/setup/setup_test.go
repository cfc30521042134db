package setup

import (
	"bytes"
	"context"
	"encoding/json"
	"math/rand/v2"
	"net"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/harness"
	"millrace/test/hosts"
)

// waitTimeout bounds every wait for something that must happen.
const waitTimeout = time.Minute

func TestMain(m *testing.M) { os.Exit(hosts.Main(m.Run, waitTimeout)) }

// build puts the program where `make build` does, below a directory.
func build(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	must.OK(t, os.Mkdir(filepath.Join(dir, "bin"), 0o755))
	program := filepath.Join(dir, "bin", "millrace")
	if built := os.Getenv("MILLRACE_BINARY"); built != "" {
		must.OK(t, os.Symlink(built, program))
		return dir
	}
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", program, "millrace/cmd/millrace").CombinedOutput(); err != nil {
		t.Fatalf("build millrace: %v\n%s", err, out)
	}
	return dir
}

// serve lets the hosts reach an S3 server at an address of theirs.
func serve(t *testing.T, s *testenv.S3, at string) {
	t.Helper()
	target, err := url.Parse(s.Endpoint)
	must.OK(t, err)
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", at)
	must.OK(t, err)
	srv := httptest.NewUnstartedServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		r.Out.Host = r.In.Host // it is signed
	}})
	must.OK(t, srv.Listener.Close())
	srv.Listener = l
	srv.Start()
	t.Cleanup(srv.Close)
}

// do does a step of the section where it is to be done.
func (s step) do(ctx context.Context, all []*machine) error {
	for _, m := range all {
		if len(s.hosts) > 0 && !slices.Contains(s.hosts, m.address) {
			continue
		}
		var err error
		if s.file != "" {
			err = m.write(ctx, s.file, s.text)
		} else {
			_, err = m.sh(ctx, strings.ReplaceAll(s.text, "HOST", m.name))
		}
		if err != nil || s.once {
			return err
		}
	}
	return nil
}

// readAll compares files of the mount with what is in the bucket.
func (m *machine) readAll(t *testing.T, files map[string][]byte) {
	t.Helper()
	for name, want := range files {
		got, err := m.sh(t.Context(), `cat "$1"`, m.mount+"/"+name)
		must.OK(t, err)
		if !bytes.Equal(got, want) {
			t.Errorf("%s reads %d bytes of %s, which are not the %d that it has", m.name, len(got), name, len(want))
		}
	}
}

// leads returns the host whose master leads.
func leads(t *testing.T, all []*machine) *machine {
	t.Helper()
	out, err := all[0].sh(t.Context(), "millrace "+all[0].config+" masters ls -o json")
	must.OK(t, err)
	var masters []struct {
		Address string `json:"address"`
		State   string `json:"state"`
	}
	must.OK(t, json.Unmarshal(out, &masters))
	for _, m := range masters {
		for _, host := range all {
			if m.State == "leader" && strings.HasPrefix(m.Address, host.address+":") {
				return host
			}
		}
	}
	t.Fatalf("no host leads: %s", out)
	return nil
}

// site is three hosts that were set up, and their bucket.
type site struct {
	net    *hosts.Network
	all    []*machine
	s3     *testenv.S3
	bucket *testenv.Bucket
	files  map[string][]byte
	keys   *strings.Replacer // puts those of the S3 server into a step
}

// setUp does steps on three new hosts.
func setUp(t *testing.T, todo []step) site {
	t.Helper()
	testenv.Require(t, testenv.Namespaces, testenv.Fuse, testenv.S3Server)
	n, err := hosts.New(t.Context(), t.TempDir())
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, n.Close()) })
	s3 := testenv.StartS3(t)
	serve(t, s3, hosts.StoreAddress+":9000")
	bucket := s3.Bucket(t, "datasets")
	files := map[string][]byte{}
	for name, size := range map[string]int{"small": 1000, "images/a": 300 << 10, "images/b": 9 << 20} {
		files[name] = make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte([]byte(name + strings.Repeat(" ", 32)))).Read(files[name]) // it never fails
		bucket.Put(t, name, files[name])
	}

	var all []*machine
	dir := build(t)
	for _, name := range []string{"a", "b", "c"} {
		must.OK(t, n.Add(t.Context(), name))
		all = append(all, boot(t, n, name, dir))
	}
	t.Cleanup(func() { explain(t, all) })
	keys := strings.NewReplacer("ACCESS_KEY", s3.AccessKey, "SECRET_KEY", s3.SecretKey)
	for _, s := range todo {
		s.text = keys.Replace(s.text)
		must.OK(t, s.do(t.Context(), all))
	}
	return site{net: n, all: all, s3: s3, bucket: bucket, files: files, keys: keys}
}

// TestThreeHosts does what docs/by-hand.md says, on three hosts. Then all of them
// read, the others read on when the leader's host loses its power, and one more host
// joins them.
func TestThreeHosts(t *testing.T) {
	todo := documented(t)
	site := setUp(t, todo)
	n, all, files := site.net, site.all, site.files
	for _, m := range all {
		m.readAll(t, files)
		again(t, m)
		content(t, m)
	}
	checkGrants(t, site)
	all[0].run(t, `millrace certs issue worker,client d --ca ca --dir d; millrace --config /etc/millrace.toml access grant d read /`)

	dead := leads(t, all)
	_, err := n.Isolate(t.Context(), dead.name)
	must.OK(t, err)
	dead.first.Kill()
	later := []byte("It came when one of the hosts was dead.")
	site.bucket.Put(t, "later/c", later)
	files["later/c"] = later
	for _, m := range all {
		if m != dead {
			m.readAll(t, files)
		}
	}

	must.OK(t, n.Add(t.Context(), "d"))
	more := boot(t, n, "d", dead.dir)
	t.Cleanup(func() { explain(t, []*machine{more}) })
	for _, s := range todo {
		if s, ok := s.forMore(more.address); ok {
			s.text = site.keys.Replace(s.text)
			must.OK(t, s.do(t.Context(), []*machine{more}))
		}
	}
	more.readAll(t, files)
	out, err := more.sh(t.Context(), "millrace --config /etc/millrace.toml workers ls")
	must.OK(t, err)
	if !strings.Contains(string(out), more.address+":7771") {
		t.Errorf("there is no worker of %s:\n%s", more.address, out)
	}
}

// forMore returns what of a step the section asks for on a host without a master.
func (s step) forMore(address string) (step, bool) {
	if s.once {
		return s, false
	}
	if len(s.hosts) > 0 {
		cluster, rest, _ := strings.Cut(s.text, "[master]\n")
		_, worker, _ := strings.Cut(rest, "[worker]\n")
		s.text = cluster + "[worker]\n" + strings.ReplaceAll(worker, s.hosts[0], address)
		s.hosts = nil
	}
	s.text = strings.ReplaceAll(s.text, " millrace@master", "")
	return s, true
}

// again mounts what is mounted, which changes nothing.
func again(t *testing.T, m *machine) {
	t.Helper()
	const mounts = "cat /proc/mounts; pgrep -x millrace"
	before, err := m.sh(t.Context(), mounts)
	must.OK(t, err)
	_, err = m.sh(t.Context(), "mount -a")
	must.OK(t, err)
	after, err := m.sh(t.Context(), mounts)
	must.OK(t, err)
	if !bytes.Equal(before, after) || !bytes.Contains(before, []byte(" /mnt/data fuse")) {
		t.Errorf("%s has mounted, before and after another mount -a,\n%s\n%s", m.name, before, after)
	}
}

// content waits until the doctor finds no problem: for a second or two, workers are
// not known to all masters.
func content(t *testing.T, m *machine) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	must.OK(t, harness.Until(ctx, func() error {
		_, err := m.sh(ctx, "millrace "+m.config+" doctor")
		return err
	}))
}

// explain shows what the services of a test that failed have logged.
func explain(t *testing.T, all []*machine) {
	for _, m := range all {
		if !t.Failed() || !m.first.Running() {
			continue
		}
		out, err := m.sh(context.WithoutCancel(t.Context()), "tail -n 30 /run/*.log /var/lib/millrace/mount/*/log 2>/dev/null || true")
		t.Logf("%s: %s%v", m.name, out, err)
	}
}
