package main

import (
	"context"
	_ "embed"
	"errors"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"millrace/internal/child"
	"millrace/internal/errs"
	"millrace/launch/process"
	"millrace/test/harness"
)

//go:embed job.py
var jobSource string

// job is a run of job.py.
type job struct {
	process *child.Process
	input   io.Closer
	output  *child.Tail
}

const begun = "begun\n"

// beside returns a program that sees a mount.
func beside(mount *harness.Process, binary string) process.Program {
	return process.Program{Binary: binary, Enter: []string{"nsenter", "--mount", "--net", "--target", strconv.Itoa(mount.PID())}}
}

// startJob starts one on the host of a mount.
func (m *maintenance) startJob(ctx context.Context, mount *harness.Process, what string, dir ...string) (_ *job, err error) {
	j := &job{output: child.NewTail(4 << 10)}
	cmd := beside(mount, m.python).Command(ctx, append([]string{"-c", jobSource, what, mount.MountPoint}, dir...)...)
	cmd.Stdout, cmd.Stderr = j.output, os.Stderr
	if j.input, err = cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if j.process, err = child.Start(cmd); err != nil {
		return nil, err
	}
	return j, harness.Until(ctx, func() error {
		if j.process.Running() && j.output.String() == "" {
			return errors.New("the job has not begun")
		}
		return nil
	})
}

// end returns what it has printed.
func (j *job) end() (string, error) {
	_ = j.input.Close() // it may have ended
	defer time.AfterFunc(settle, j.process.Kill).Stop()
	err := j.process.Err()
	return strings.TrimSpace(strings.TrimPrefix(j.output.String(), begun)), errs.Wrap(err, "run", "job.py")
}

func (m *maintenance) runJob(ctx context.Context, mount *harness.Process, what string, dir ...string) (string, error) {
	j, err := m.startJob(ctx, mount, what, dir...)
	if err != nil {
		return "", err
	}
	return j.end()
}
