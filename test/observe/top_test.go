package observe

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/internal/must"
)

func TestTop(t *testing.T) {
	t.Parallel()
	h := up(t, nil)
	h.tool.Env = append(h.tool.Env, "TERM=xterm")
	top := start(t, h.tool, "top", "-o", "json", "--interval", "200ms")
	awaitObject(t, top.StdoutFile(), "serving", true, "served_bytes_per_second", 0.0)
	h.run(t, "cat", "/big")
	for _, rate := range []string{"served_bytes_per_second", "fetched_bytes_per_second", "page_misses_per_second"} {
		eventually(t, func() error {
			var cluster, worker float64
			for _, frame := range objects(t, top.StdoutFile()) {
				cluster += frame[rate].(float64)
				worker += frame["workers"].([]any)[0].(map[string]any)[rate].(float64)
			}
			if cluster == 0 || worker == 0 {
				return fmt.Errorf("no %s in:\n%s", rate, read(t, top.StdoutFile()))
			}
			return nil
		})
	}
	out := h.run(t, "top", h.point, "-n", "2", "--interval", "100ms")
	if t.Log(out); strings.Count(out, "serves reads") != 2 || strings.Contains(out, "\x1b") {
		t.Error("want two plain reports")
	}

	user, terminal := openTerminal(t)
	before, err := unix.IoctlGetTermios(int(terminal.Fd()), unix.TCGETS)
	must.OK(t, err)
	shown, err := os.Create(filepath.Join(t.TempDir(), "screen"))
	must.OK(t, err)
	defer shown.Close()
	go func() { _, _ = io.Copy(shown, user) }() // until the terminal is closed
	cmd := h.tool.Command(bounded(t), "top")
	cmd.Stdin, cmd.Stdout = terminal, terminal
	must.OK(t, cmd.Start())
	awaitText(t, shown.Name(), h.address(t, "worker", "grpc"))
	_, err = user.WriteString("q")
	must.OK(t, err)
	must.OK(t, cmd.Wait())
	awaitText(t, shown.Name(), "\x1b[?25h\x1b[?1049l") // the cursor and the first screen are back
	if after, err := unix.IoctlGetTermios(int(terminal.Fd()), unix.TCGETS); err != nil || *after != *before {
		t.Errorf("the terminal was %v, and is %v: %v", before, after, err)
	}
}

// openTerminal returns both ends of a new pseudo-terminal.
func openTerminal(t *testing.T) (user, terminal *os.File) {
	t.Helper()
	user, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	must.OK(t, err)
	t.Cleanup(func() { user.Close() })
	fd := int(user.Fd())
	must.OK(t, unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0))
	must.OK(t, unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: 80}))
	number, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
	must.OK(t, err)
	terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	must.OK(t, err)
	t.Cleanup(func() { terminal.Close() })
	return user, terminal
}
