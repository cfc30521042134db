package csi_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"millrace/internal/child"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/launch/process"
	"millrace/test/harness"
)

const waitTimeout = time.Minute

var binary string

func TestMain(m *testing.M) {
	os.Exit(testenv.WithProgram(func(b string) int {
		binary = b
		return m.Run()
	}))
}

// node is a cluster over the writable directory "store", with both parts of the driver.
// Targets are in "pods". The store has /data/a, /data/b and /data/c, which hold their names.
type node struct {
	spec.NodeClient
	spec.ControllerClient
	t               *testing.T
	dir, masters    string
	plugin, mounter *harness.Process
}

func startNode(t *testing.T) *node {
	t.Helper()
	testenv.Require(t, testenv.Fuse, testenv.Mounts)
	n := &node{t: t, dir: t.TempDir()}
	// One unmount at the end takes along whatever a failed test left.
	n.must(unix.Mount("tmpfs", n.dir, "tmpfs", 0, ""))
	t.Cleanup(func() { n.must(unix.Unmount(n.dir, unix.MNT_DETACH)) })
	n.must(unix.Mount("", n.dir, "", unix.MS_SHARED, ""))
	n.must(os.Mkdir(n.path("pods"), 0o755))
	for _, name := range []string{"a", "b", "c"} {
		n.put("store/data/"+name, name)
	}
	up := harness.NewUp(n.program(), n.path("up"), "file://"+n.path("store"), "", "--ufs-opt", "write=through", "--cache", n.path("cache:256MiB"))
	up.EndWith(t)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	n.must(up.Launch(ctx))
	n.masters = up.Masters
	n.startMounter()
	n.startPlugin()
	return n
}

func (n *node) path(name string) string { return filepath.Join(n.dir, name) }

func (n *node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) wantCode(what string, err error, want codes.Code) {
	n.t.Helper()
	if status.Code(err) != want {
		n.t.Errorf("%s: got %v, want %v", what, err, want)
	}
}

func (n *node) await(what string, done func() bool) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), waitTimeout)
	defer cancel()
	must.OK(n.t, harness.Until(ctx, func() error {
		if done() {
			return nil
		}
		return errors.New("waited in vain for " + what)
	}))
}

func (n *node) put(name, text string) {
	n.t.Helper()
	n.must(os.MkdirAll(filepath.Dir(n.path(name)), 0o755))
	n.must(os.WriteFile(n.path(name), []byte(text), 0o644))
}

func (n *node) has(name, want string) error {
	if got, err := os.ReadFile(n.path(name)); err != nil || string(got) != want {
		return errors.Join(err, fmt.Errorf("%s holds %q, want %q", name, got, want))
	}
	return nil
}

// program finds no other programs, as in the driver's image.
func (n *node) program() process.Program {
	// Other tests make mount namespaces, whose copies of a mount its process waits for.
	return process.Program{Binary: binary, Env: []string{"PATH=", "HOME=" + n.dir, "MILLRACE_FUSE_UNMOUNT_TIMEOUT=100ms"}}
}

func (n *node) start(args ...string) *harness.Process {
	n.t.Helper()
	p := harness.NewProcess(strings.Join(args[:2], " "), n.t.TempDir(), n.program(), args...)
	p.EndWith(n.t)
	n.must(p.Start())
	return p
}

func (n *node) awaitSocket(name string) {
	n.t.Helper()
	n.await(name, func() bool {
		c, err := net.Dial("unix", n.path(name))
		return err == nil && c.Close() == nil
	})
}

func (n *node) dial(name string) *grpc.ClientConn {
	n.t.Helper()
	n.awaitSocket(name)
	conn, err := grpc.NewClient("unix://"+n.path(name), grpc.WithTransportCredentials(insecure.NewCredentials()))
	n.must(err)
	n.t.Cleanup(func() { conn.Close() })
	return conn
}

func (n *node) startMounter(flags ...string) {
	n.mounter = n.start(append([]string{"csi", "mounter", "--masters", n.masters, "--socket", n.path("m.sock"), "--data-dir", n.path("mounter")}, flags...)...)
	n.awaitSocket("m.sock")
}

func (n *node) startPlugin() {
	n.plugin = n.start("csi", "--masters", n.masters, "--socket", n.path("csi.sock"), "--controller", "--node", "n1",
		"--mounter-socket", n.path("m.sock"), "--registration-socket", n.path("r.sock"), "--inline-path", "/data",
		"--grant", "team:write:/data", "--grant", "team:read:/team:s")
	conn := n.dial("csi.sock")
	n.NodeClient, n.ControllerClient = spec.NewNodeClient(conn), spec.NewControllerClient(conn)
}

func forWriting() *spec.VolumeCapability {
	return &spec.VolumeCapability{
		AccessType: &spec.VolumeCapability_Mount{Mount: &spec.VolumeCapability_MountVolume{}},
		AccessMode: &spec.VolumeCapability_AccessMode{Mode: spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER},
	}
}

type change = func(*spec.NodePublishVolumeRequest)

func attribute(key, value string) change {
	return func(r *spec.NodePublishVolumeRequest) { r.VolumeContext[key] = value }
}

func inNamespace(name string) change { return attribute("csi.storage.k8s.io/pod.namespace", name) }

func readOnly(r *spec.NodePublishVolumeRequest) { r.Readonly = true }

// publish mounts /data for writing at pods/v, unless changes say otherwise.
func (n *node) publish(changes ...change) error {
	r := &spec.NodePublishVolumeRequest{
		VolumeId: "v", TargetPath: n.path("pods/v"), VolumeCapability: forWriting(), VolumeContext: map[string]string{"path": "/data"},
	}
	for _, c := range changes {
		c(r)
	}
	_, err := n.NodePublishVolume(n.t.Context(), r)
	return err
}

// unpublish does so twice, and checks that nothing is left.
func (n *node) unpublish() {
	n.t.Helper()
	for range 2 {
		_, err := n.NodeUnpublishVolume(n.t.Context(), &spec.NodeUnpublishVolumeRequest{VolumeId: "v", TargetPath: n.path("pods/v")})
		n.must(err)
		n.wantNothingLeft()
	}
}

// startContainer shows pods/v at "container", as HostToContainer does.
func (n *node) startContainer() (stop func()) {
	dir := n.path("container")
	n.must(os.Mkdir(dir, 0o755))
	n.must(unix.Mount(n.path("pods/v"), dir, "", unix.MS_BIND|unix.MS_REC, ""))
	n.must(unix.Mount("", dir, "", unix.MS_SLAVE|unix.MS_REC, ""))
	return func() {
		for os.Remove(dir) != nil {
			n.must(unix.Unmount(dir, unix.MNT_DETACH))
		}
	}
}

// mountProcesses returns the children of the mounter.
func (n *node) mountProcesses() (pids []int) {
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", n.mounter.PID()))
	n.must(err)
	for _, file := range files {
		text, err := os.ReadFile(file)
		if !errors.Is(err, os.ErrNotExist) && !errors.Is(err, unix.ESRCH) { // a thread may end
			n.must(err)
		}
		for one := range strings.FieldsSeq(string(text)) {
			pid, err := strconv.Atoi(one)
			n.must(err)
			pids = append(pids, pid)
		}
	}
	return pids
}

// killMount kills its supervisor, and returns when both processes are gone.
func (n *node) killMount() {
	n.t.Helper()
	pids := n.mountProcesses()
	if len(pids) != 1 {
		n.t.Fatalf("the mounter has the children %v, want one", pids)
	}
	serving := child.Serving(pids[0])
	n.must(unix.Kill(pids[0], unix.SIGKILL))
	n.await("the end of the mount", func() bool { return unix.Kill(pids[0], 0) != nil && threads(serving, "status", "VmRSS") == 0 })
}

func (n *node) wantEmpty(dirs ...string) {
	n.t.Helper()
	for _, dir := range dirs {
		if left, _ := os.ReadDir(n.path(dir)); len(left) > 0 {
			n.t.Errorf("%s still holds %v", dir, left)
		}
	}
}

func (n *node) wantNothingLeft() {
	n.t.Helper()
	n.wantEmpty("pods", "mounter/volumes")
	if pids := n.mountProcesses(); len(pids) > 0 {
		n.t.Errorf("the processes %v are left", pids)
	}
	fds, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", n.mounter.PID()))
	n.must(err)
	for _, fd := range fds {
		if name, _ := os.Readlink(fd); name == "/dev/fuse" {
			n.t.Error("the mounter still holds a connection")
		}
	}
}
