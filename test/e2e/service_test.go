package e2e_test

import (
	"bufio"
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"millrace/internal/testenv"
	"millrace/internal/testmode"
)

// nobodysHome runs a command as systemd and mount(8) do, without HOME, and as a
// user whom the system does not know, so that there is no home at all.
func nobodysHome(t *testing.T) []string {
	t.Helper()
	testenv.Require(t, testenv.Namespaces)
	return []string{"env", "-u", "HOME", "unshare", "--user", "--map-user=54321"}
}

// localDir makes a directory with one file, which is an under-store.
func localDir(t *testing.T) (uri string) {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "f"), []byte("hello\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return "file://" + dir
}

// manager listens as the manager of a service does.
type manager struct {
	t *testing.T
	c *net.UnixConn
}

func newManager(t *testing.T) *manager {
	t.Helper()
	c, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(t.TempDir(), "notify"), Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return &manager{t, c}
}

func (m *manager) env() string { return "NOTIFY_SOCKET=" + m.c.LocalAddr().String() }

// hears requires that this is the next thing that the manager is told.
func (m *manager) hears(want string) {
	m.t.Helper()
	if err := m.c.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
		m.t.Fatal(err)
	}
	b := make([]byte, 1<<10)
	n, err := m.c.Read(b)
	if err != nil || string(b[:n]) != want {
		m.t.Fatalf("the manager hears %q (%v), want %q", b[:n], err, want)
	}
}

// TestUpAsService: without a home, and with a manager that is told once how all of
// `up` does, whether its roles are processes or not.
func TestUpAsService(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{
		"one process": nil, "several": {"--num-masters=1", "--num-workers=2", "--instance-memory=1GiB"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newManager(t)
			u := newUpOf(t, localDir(t), []string{m.env()}, false, args...)
			u.Args = append(u.Args, u.cacheOption("64MiB"))
			u.Program.Enter = nobodysHome(t)
			u.start()
			m.hears("READY=1")
			if got, err := u.tryAs(u.Program.Enter, "cat", "/f"); err != nil || got != "hello\n" {
				t.Errorf("a tool that is told the masters reads %q, %v", got, err)
			}
			u.stop()
			m.hears("STOPPING=1")
		})
	}
}

// TestNoDirectoryWithoutHome: who needs a directory and is told none says so, and
// makes none that is called ~.
func TestNoDirectoryWithoutHome(t *testing.T) {
	t.Parallel()
	c := cli{t: t}
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"up", localDir(t)}, {"master"}, {"worker", "--memory=8MiB"}, {"mount", t.TempDir()}} {
		_, err := c.tryAs(nobodysHome(t), args...)
		says(t, err, "~/.millrace", "HOME is not set", "--data-dir")
	}
	if _, err := os.Stat(filepath.Join(here, "~")); !os.IsNotExist(err) {
		t.Errorf("there is a directory called ~: %v", err)
	}
}

// TestRolesAsServices: each role tells its manager when it is ready, goes on when
// logs are rotated, and tells when it stops.
func TestRolesAsServices(t *testing.T) {
	t.Parallel()
	if tty, err := os.Open("/dev/tty"); err == nil {
		tty.Close()
		t.Skip("NOT TESTED: in a terminal, SIGHUP ends the roles; make test runs it without one")
	}
	s := newStore(t)
	s.fill(t, "f", 1000)
	m := newManager(t)
	c := newCluster(t, s, "64MiB", m.env())
	for range c.roles() { // one after the other
		m.hears("READY=1")
	}
	for _, r := range c.roles() {
		if err := syscall.Kill(r.PID(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	c.readAll(s)
	c.run("status", "--wait", waitTimeout.String())
	for _, r := range slices.Backward(c.roles()) {
		r.stop() // which is no clean end of one that SIGHUP has ended
		m.hears("STOPPING=1")
		if strings.Contains(r.Log(), "hangup") {
			t.Errorf("%s: %s", r.Name, r.Log())
		}
	}
}

// TestWorkerServiceWithoutMasters: it counts as started while its master is away.
func TestWorkerServiceWithoutMasters(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	m := newManager(t)
	c := newCluster(t, newStore(t), "64MiB", m.env())
	for range c.roles() {
		m.hears("READY=1")
	}
	for _, r := range slices.Backward(c.roles()) {
		r.stop()
		m.hears("STOPPING=1")
	}
	c.worker.start()
	m.hears("READY=1")
}

// terminal makes one, and returns its user's end and that of its programs.
func terminal(t *testing.T) (user, programs *os.File) {
	t.Helper()
	user, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { user.Close() })
	if err := unix.IoctlSetPointerInt(int(user.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(int(user.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	programs, err = os.OpenFile("/dev/pts/"+strconv.Itoa(number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { programs.Close() })
	return user, programs
}

// TestTerminalCloses: an `up` in the foreground ends with its terminal, cleanly.
func TestTerminalCloses(t *testing.T) {
	t.Parallel()
	user, programs := terminal(t)
	dir := t.TempDir()
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	// Under nohup the tests ignore hangups, and what they start would, too. What they
	// have a handler for begins anew in a child.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, "up", localDir(t), "--data-dir", filepath.Join(dir, "d"), "--random-ports",
		"--cache", filepath.Join(dir, "c")+":64MiB")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = programs, programs, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true, Pdeathsig: syscall.SIGKILL}
	runtime.LockOSThread() // Pdeathsig is sent when the thread ends
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	programs.Close()
	line, readErr := bufio.NewReader(user).ReadString('\n')
	user.Close()
	err = cmd.Wait()
	text, logErr := os.ReadFile(log.Name())
	if err := errors.Join(readErr, err, logErr); err != nil || !strings.HasPrefix(line, "ready ") {
		t.Errorf("it printed %q; %v; its log:\n%s", line, err, text)
	}
}
