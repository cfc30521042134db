package work

import (
	"bufio"
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"

	"millrace/bench/rig"
)

//go:embed readers.py
var readersScript string

// PythonEpoch is Epoch by threads of python3, which cost more than this program's, as most readers do.
// It compares only the sum of the lengths.
func PythonEpoch(d rig.Dataset) Workload {
	return func(ctx context.Context, t *Turn) error {
		cmd := exec.CommandContext(ctx, "python3", "-c", readersScript)
		cmd.Stderr = os.Stderr
		in, inErr := cmd.StdinPipe()
		out, outErr := cmd.StdoutPipe()
		if err := cmp.Or(inErr, outErr); err != nil {
			return err
		}
		if err := cmd.Start(); err != nil {
			return err
		}
		defer t.WatchExternal("python", cmd.Process.Pid)()
		answers := bufio.NewScanner(out)
		ask := func(question, want string) error {
			if _, err := fmt.Fprintln(in, question); err != nil {
				return err
			}
			if !answers.Scan() || answers.Text() != want {
				return fmt.Errorf("python3 says %q, want %q", answers.Text(), want)
			}
			return nil
		}
		lines := []string{fmt.Sprint(Threads, len(d.Objects))}
		for _, e := range t.extents(d, true) {
			lines = append(lines, t.Path(e.object.Key))
		}
		err := ask(strings.Join(lines, "\n"), "ready")
		if err == nil {
			err = t.Measure(ctx, Size(d), func() error { return ask("go", strconv.FormatInt(d.Bytes(), 10)) })
		}
		return errors.Join(err, in.Close(), cmd.Wait())
	}
}
