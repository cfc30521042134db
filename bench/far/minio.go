package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"millrace/bench/rig"
	"millrace/internal/child"
	"millrace/internal/daemon"
	"millrace/internal/wait"
)

// findMinIO looks where the tests do: in .tools of this directory or one above, and on
// PATH. It returns "" if there is none.
func findMinIO() string {
	for dir, err := os.Getwd(); err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if path, err := exec.LookPath(filepath.Join(dir, ".tools", "minio", "bin", "minio")); err == nil {
			return path
		}
	}
	if path, err := exec.LookPath("minio"); err == nil {
		return path
	}
	return ""
}

type minio struct{ *child.Process }

// Stop kills the server, whose data is of no more use.
func (m minio) Stop() error {
	m.Kill()
	return nil
}

// startMinIO runs MinIO over dir, on loopback, and returns when it makes buckets.
func startMinIO(ctx context.Context, binary, dir string) (server, rig.Endpoint, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, rig.Endpoint{}, err
	}
	address := l.Addr().String()
	at := rig.Endpoint{URL: "http://" + address, Region: "us-east-1", AccessKey: rand.Text(), SecretKey: rand.Text()}
	if err := errors.Join(daemon.Release(ctx, l), os.MkdirAll(dir, 0o700)); err != nil {
		return nil, at, err
	}
	out := child.NewTail(4 << 10)
	cmd := exec.CommandContext(context.WithoutCancel(ctx), binary, "server", "--quiet", "--address", address, filepath.Join(dir, "data"))
	cmd.Env = []string{"MINIO_ROOT_USER=" + at.AccessKey, "MINIO_ROOT_PASSWORD=" + at.SecretKey, "MINIO_UPDATE=off", "MINIO_BROWSER=off", "HOME=" + dir, "TMPDIR=" + dir}
	cmd.Stdout, cmd.Stderr = out, out
	p, err := child.Start(cmd)
	if err != nil {
		return nil, at, err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	probe := rig.NewBare(at, "ready", 1)
	for {
		if err = probe.CreateBucket(ctx); err == nil {
			return minio{p}, at, nil
		}
		if !p.Running() || wait.For(ctx, 100*time.Millisecond) != nil {
			p.Kill()
			return nil, at, fmt.Errorf("start MinIO: %w: %s", err, out.String())
		}
	}
}
