package observe

import (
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
	"millrace/test/harness"
	"millrace/test/hosts"
)

const waitTimeout = 2 * time.Minute

var binary string

func TestMain(m *testing.M) {
	os.Exit(hosts.Main(func() int {
		leaveOthersMounts()
		return testenv.WithProgram(func(program string) int {
			binary = program
			return m.Run()
		})
	}, waitTimeout))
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
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	t.Cleanup(cancel)
	return ctx
}

func eventually(t *testing.T, condition func() error) {
	t.Helper()
	must.OK(t, harness.Until(bounded(t), condition))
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

// endCleanly requires that a process which still runs when the test ends stops cleanly.
func endCleanly(t *testing.T, p *harness.Process) {
	t.Helper()
	p.EndWith(t)
	t.Cleanup(func() {
		if p.Running() {
			must.OK(t, p.Terminate(waitTimeout))
		}
	})
}

// start starts a command, which ends with the test.
func start(t *testing.T, program process.Program, args ...string) *harness.Process {
	t.Helper()
	p := harness.NewProcess(filepath.Base(program.Binary), t.TempDir(), program, args...)
	endCleanly(t, p)
	must.OK(t, p.Start())
	return p
}

// host is a `millrace up` with a mount of a bucket, which has the objects big and small.
type host struct {
	*harness.Up

	tool   process.Program // has none of the environment of `up`
	point  string
	bucket *testenv.Bucket
	proxy  *testenv.CountingProxy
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
	h := &host{point: filepath.Join(dir, "mnt"), bucket: newBucket(t)}
	h.proxy = testenv.Proxy(t, h.bucket.S3.Endpoint)
	h.tool = process.Program{Binary: binary, Env: []string{"HOME=" + dir}}
	program := process.Program{Binary: binary, Env: slices.Concat(h.tool.Env, h.bucket.S3.Env(), env)}
	h.Up = harness.NewUp(program, dir, h.bucket.URI(""), h.point, append([]string{"--ufs-opt", "endpoint=" + h.proxy.Endpoint}, flags...)...)
	endCleanly(t, h.Process)
	must.OK(t, h.Launch(bounded(t)))
	h.tool.Masters = []string{h.Masters}
	return h
}

func (h *host) address(t *testing.T, role, name string) string {
	t.Helper()
	address, err := h.Lookup(role, name)
	must.OK(t, err)
	return address
}

// run returns the output of a command that must succeed.
func (h *host) run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := harness.Run(bounded(t), h.tool, args...)
	must.OK(t, err)
	return out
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
func follow(t *testing.T, args ...string) *harness.Process {
	t.Helper()
	r := start(t, process.Program{Binary: binary}, append([]string{"trace"}, args...)...)
	awaitText(t, r.LogFile(), "tracing ")
	return r
}
