package disk

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"sync"
	"syscall"

	"millrace/internal/child"
)

// Hang makes every change of the file system wait until Resume or Close is called, as when a
// cloud volume is detached. Reads go on. Not even kill -9 ends a process that waits, so the disk
// also resumes when this program dies.
func (m *Image) Hang(ctx context.Context) error {
	const guard = `fsfreeze --freeze "$0" && { echo frozen; read -r _; fsfreeze --unfreeze "$0"; }`
	cmd, said := exec.CommandContext(context.WithoutCancel(ctx), "sh", "-c", guard, m.Dir), child.NewTail(1<<10)
	cmd.Stderr, cmd.SysProcAttr = said, &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must not end it
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	resume := sync.OnceValue(func() error {
		if err := errors.Join(in.Close(), cmd.Wait()); err != nil {
			return fmt.Errorf("let %s hang: %w: %s", m.Dir, err, said)
		}
		return nil
	})
	if !bufio.NewScanner(out).Scan() {
		return resume()
	}
	m.resume = resume
	return nil
}

// Resume ends a hang, if there is one.
func (m *Image) Resume() error {
	if m.resume == nil {
		return nil
	}
	return m.resume()
}
