package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"

	"millrace/internal/child"
)

const (
	onlyFar = "far" // of -only

	// farRuns is the most that the section takes of the runs: each takes minutes.
	farRuns = 3
)

// measureFar runs bench/far, which prints its own tables. Its JSON goes beside ours.
func (s *settings) measureFar(ctx context.Context) error {
	json := ""
	if s.json != "" {
		json = filepath.Join(filepath.Dir(s.json), "far.json")
	}
	cmd := exec.CommandContext(ctx, s.far, "-runs", strconv.Itoa(min(s.runs, farRuns)), "-big", s.big.String(),
		"-small", strconv.Itoa(s.small), "-dir", s.dir, "-json", json, s.millrace)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	// SIGTERM lets it clean up.
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	far, err := child.Start(cmd)
	if err == nil {
		err = far.Err()
	}
	if err != nil {
		return fmt.Errorf("section %s: %w", onlyFar, err)
	}
	return nil
}
