package work

import (
	"bufio"
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"

	"millrace/bench/rig"
)

//go:embed readers.py
var readersScript string

// PythonEpoch is Epoch by threads of python3, which cost more than this program's, as most readers do.
// It compares only the sum of the lengths.
func PythonEpoch(d rig.Dataset) Workload { return pythonEpoch("python3", d) }

// PythonBatches is PythonEpoch by read_many, where a system has no files. The package must be on PYTHONPATH.
func PythonBatches(d rig.Dataset) Workload { return pythonEpoch(TorchPython(), d) }

func pythonEpoch(interpreter string, d rig.Dataset) Workload {
	return func(ctx context.Context, t *Turn) error {
		socket, path := "", t.Path
		if len(t.Roots) == 0 {
			socket, path = t.Gateway.Socket, func(key string) string { return "/" + key }
		}
		lines := []string{fmt.Sprintf("%d %d %s", Threads, len(d.Objects), socket)}
		for _, e := range t.extents(d, true) {
			lines = append(lines, path(e.object.Key))
		}
		return t.withPython(ctx, interpreter, readersScript, func(p python) error {
			if err := p.expect(strings.Join(lines, "\n"), "ready"); err != nil {
				return err
			}
			return t.Measure(ctx, Size(d), func() error { return p.expect("go", strconv.FormatInt(d.Bytes(), 10)) })
		})
	}
}

// python is a script that answers each question with a line.
type python struct {
	questions io.Writer
	answers   *bufio.Scanner
}

// withPython runs a script while use does, so that its start need not be measured.
func (t *Turn) withPython(ctx context.Context, interpreter, script string, use func(python) error) error {
	cmd := exec.CommandContext(ctx, interpreter, "-c", script)
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := cmp.Or(inErr, outErr); err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	defer t.WatchExternal("python", cmd.Process.Pid)()
	return errors.Join(use(python{in, bufio.NewScanner(out)}), in.Close(), cmd.Wait())
}

func (p python) ask(question string) (string, error) {
	if _, err := fmt.Fprintln(p.questions, question); err != nil {
		return "", err
	}
	if !p.answers.Scan() {
		return "", cmp.Or(p.answers.Err(), errors.New("python has ended without an answer"))
	}
	return p.answers.Text(), nil
}

func (p python) expect(question, want string) error {
	got, err := p.ask(question)
	if err == nil && got != want {
		return fmt.Errorf("python says %q, want %q", got, want)
	}
	return err
}
