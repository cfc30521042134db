package observe

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"millrace/fuse"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/launch/process"
	"millrace/test/cluster"
	"millrace/test/hosts"
)

const patience = 2 * time.Minute

var binary string

func TestMain(m *testing.M) {
	os.Exit(hosts.Main(func() int {
		leaveOthersMounts()
		return testenv.WithProgram(func(program string) int {
			binary = program
			return m.Run()
		})
	}, patience))
}

// leaveOthersMounts drops this namespace's private copies of the mounts that other tests
// had at its start. The copies would keep those alive, and the doctor would look at them.
func leaveOthersMounts() {
	if !hosts.Inside() {
		return
	}
	places, _ := fuse.Places()
	for _, p := range places {
		_ = syscall.Unmount(p.MountPoint, syscall.MNT_DETACH) // it may be gone already
	}
}

func bounded(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func eventually(t *testing.T, condition func() error) {
	t.Helper()
	must.OK(t, cluster.Until(bounded(t), condition))
}

func read(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(name)
	must.OK(t, err)
	return string(b)
}

// awaitText waits until a file has the text.
func awaitText(t *testing.T, name, text string) {
	t.Helper()
	eventually(t, func() error {
		if got := read(t, name); !strings.Contains(got, text) {
			return fmt.Errorf("%q is not in:\n%s", text, got)
		}
		return nil
	})
}

// objects decodes the whole lines of a file with one JSON object on each.
func objects(t *testing.T, name string) (all []map[string]any) {
	t.Helper()
	for line := range strings.Lines(read(t, name)) {
		if !strings.HasSuffix(line, "\n") {
			break
		}
		var o map[string]any
		if err := json.Unmarshal([]byte(line), &o); err != nil {
			t.Fatalf("%v: %s", err, line)
		}
		all = append(all, o)
	}
	return all
}

// awaitObject waits for a line of such a file that has these keys and values.
func awaitObject(t *testing.T, name string, pairs ...any) (found map[string]any) {
	t.Helper()
	eventually(t, func() error {
		for _, found = range objects(t, name) {
			fits := true
			for i := 0; i < len(pairs); i += 2 {
				fits = fits && found[pairs[i].(string)] == pairs[i+1]
			}
			if fits {
				return nil
			}
		}
		return fmt.Errorf("no line has %q:\n%s", pairs, read(t, name))
	})
	return found
}

// running is a process whose output goes to files. It ends with the test.
type running struct {
	process.Role

	stdout, stderr string
}

func start(t *testing.T, cmd *exec.Cmd) *running {
	t.Helper()
	dir := t.TempDir()
	r := &running{stdout: filepath.Join(dir, "stdout"), stderr: filepath.Join(dir, "stderr")}
	stdout, err := os.Create(r.stdout)
	must.OK(t, err)
	defer stdout.Close()
	stderr, err := os.Create(r.stderr)
	must.OK(t, err)
	defer stderr.Close()
	cmd.Stdout, cmd.Stderr = stdout, stderr
	must.OK(t, r.Start(cmd))
	t.Cleanup(func() {
		if r.Running() {
			if err := r.Terminate(patience); err != nil {
				t.Errorf("%v: %v", cmd, err)
			}
		}
		if t.Failed() {
			t.Logf("%v:\n%s", cmd, read(t, r.stderr))
		}
	})
	return r
}

// host is a `millrace up` with a mount of a bucket, which has the objects big and small.
type host struct {
	*running

	tool        process.Program // has none of the environment of `up`
	data, point string
	bucket      *testenv.Bucket
	proxy       *testenv.CountingProxy
}

const bigSize = 3 << 20

func newBucket(t *testing.T) *testenv.Bucket {
	t.Helper()
	testenv.Require(t, testenv.S3Server, testenv.Fuse)
	b := testenv.StartS3(t).Bucket(t, "bucket")
	b.Put(t, "big", make([]byte, bigSize))
	b.Put(t, "small", []byte("small"))
	return b
}

func up(t *testing.T, env []string, flags ...string) *host {
	t.Helper()
	dir := t.TempDir()
	h := &host{data: filepath.Join(dir, "data"), point: filepath.Join(dir, "mnt"), bucket: newBucket(t)}
	h.proxy = testenv.Proxy(t, h.bucket.S3.Endpoint)
	h.tool = process.Program{Binary: binary, Env: []string{"HOME=" + dir}}
	cmd := h.command(t, append([]string{
		"up", h.bucket.URI(""), h.point, "--data-dir", h.data, "--random-ports", "--memory", "0",
		"--ufs-opt", "endpoint=" + h.proxy.Endpoint,
	}, flags...)...)
	cmd.Env = slices.Concat(cmd.Env, h.bucket.S3.Env(), env)
	h.running = start(t, cmd)
	must.OK(t, h.Until(bounded(t), func() error {
		if !strings.HasPrefix(read(t, h.stdout), "ready") {
			return fmt.Errorf("%s is not ready", h.point)
		}
		return nil
	}))
	h.tool.Masters = []string{h.address(t, "master", "grpc")}
	return h
}

func (h *host) command(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	return h.tool.Command(context.WithoutCancel(t.Context()), args...)
}

func (h *host) address(t *testing.T, role, name string) string {
	t.Helper()
	addresses, err := process.Addresses(h.data, role)
	must.OK(t, err)
	return addresses[name]
}

// run returns the output of a command that must succeed.
func (h *host) run(t *testing.T, args ...string) string {
	t.Helper()
	var stdout, stderr bytes.Buffer
	if err := h.tool.Run(bounded(t), &stdout, &stderr, args...); err != nil {
		t.Fatalf("%v\n%s", err, &stderr)
	}
	return stdout.String()
}

// shell runs a script in the mount.
func (h *host) shell(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.CommandContext(bounded(t), "sh", "-ec", `cd "$0"; `+script, h.point).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// refuses checks that a command fails, and says the text.
func (h *host) refuses(t *testing.T, text string, args ...string) {
	t.Helper()
	if out, err := h.tool.Command(bounded(t), args...).CombinedOutput(); err == nil || !strings.Contains(string(out), text) {
		t.Errorf("%v: %v, want a failure with %q:\n%s", args, err, text, out)
	}
}

// follow starts `millrace trace`, and returns when that is attached.
func follow(t *testing.T, args ...string) *running {
	t.Helper()
	r := start(t, exec.Command(binary, append([]string{"trace"}, args...)...))
	awaitText(t, r.stderr, "tracing ")
	return r
}
