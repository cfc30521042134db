package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/test/relay"
)

const (
	ours, theirs = "millrace", "rclone"
	bucket       = "data"
	connections  = 8 // that fill and verify
)

type bench struct{ millrace, rclone, dir string }

type row struct {
	name string
	set  rig.Dataset
}

// cloud is a far server with one bucket.
type cloud struct {
	*rig.Server

	dir   string
	relay *relay.Relay
	near  *rig.Bare
}

// withCloud starts one in dir, and removes it after use.
func withCloud(ctx context.Context, dir string, use func(*cloud) error) (err error) {
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	c := &cloud{dir: dir}
	if c.Server, err = rig.StartMinIO(ctx, filepath.Join(dir, "s3")); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Stop()) }()
	if c.relay, err = relay.Far(ctx, c.URL); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.relay.Stop()) }()
	c.near = rig.NewBare(c.Endpoint, bucket, connections)
	if err := c.near.CreateBucket(ctx); err != nil {
		return err
	}
	return use(c)
}

// program copies from one cloud to the other, each time that it is called.
type program struct {
	copy func() error
	cpu  func() (time.Duration, error)
}

func (b *bench) measureRow(ctx context.Context, r row, runs int, all *score.Results) error {
	return withCloud(ctx, filepath.Join(b.dir, "from"), func(from *cloud) error {
		err := from.near.Fill(ctx, r.set)
		for i := 0; i < 2*runs && err == nil; i++ {
			who, with := ours, b.withMillrace
			if (i+i/2)%2 == 1 { // each is first in every other run
				who, with = theirs, b.withRclone
			}
			err = withCloud(ctx, filepath.Join(b.dir, "to"), func(to *cloud) error {
				if err := with(ctx, from, to, func(p program) error { return measure(r, who, p, all) }); err != nil {
					return fmt.Errorf("%s, %s: %w", r.name, who, err)
				}
				stored := filepath.Join(to.dir, "stored")
				if err := to.near.Download(ctx, r.set, stored, connections); err != nil {
					return err
				}
				return rig.ReadFiles(ctx, rig.Dir(stored), r.set, connections, true)
			})
		}
		return err
	})
}

func measure(r row, who string, p program, all *score.Results) error {
	inMiB, amount := r.name != "small", float64(len(r.set.Objects))
	if inMiB {
		amount = float64(r.set.Bytes()) / (1 << 20)
	}
	unix.Sync()
	sample, err := score.Measure(p.cpu, func() (float64, error) { return amount, p.copy() })
	if all.Add(r.name, who, inMiB, sample); err != nil || inMiB {
		return err
	}
	sample, err = score.Measure(p.cpu, func() (float64, error) { return amount, p.copy() })
	all.Add("unchanged", who, false, sample)
	return err
}

func (b *bench) withMillrace(ctx context.Context, from, to *cloud, use func(program) error) (err error) {
	c, err := rig.StartCluster(ctx, rig.ClusterConfig{
		Binary: b.millrace, URI: "s3://" + bucket, Dir: filepath.Join(to.dir, "millrace"), Stderr: os.Stderr,
		Env: append(from.Env(), "AWS_ENDPOINT_URL="+from.relay.URL(), "TO_KEY="+to.AccessKey, "TO_SECRET="+to.SecretKey),
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Stop()) }()
	run := func(args ...string) error {
		var said bytes.Buffer
		if err := c.Run(ctx, io.Discard, &said, args...); err != nil {
			return fmt.Errorf("%w: %s", err, &said)
		}
		return nil
	}
	if err := errors.Join(
		run("ufs", "add", "/from", "s3://"+bucket),
		run("ufs", "add", "/to", "s3://"+bucket, "--ufs-opt", "write=through", "--ufs-opt", "endpoint="+to.relay.URL(),
			"--ufs-opt", "access_key_env=TO_KEY", "--ufs-opt", "secret_key_env=TO_SECRET"),
	); err != nil {
		return err
	}
	return use(program{
		copy: func() error { return run("copy", "/from", "/to") },
		cpu:  func() (time.Duration, error) { return rig.CPU(c.PID()) },
	})
}

func (b *bench) withRclone(ctx context.Context, from, to *cloud, use func(program) error) error {
	env := append(os.Environ(), from.Env()...)
	for name, c := range map[string]*cloud{"FROM": from, "TO": to} {
		for key, value := range map[string]string{
			"TYPE": "s3", "PROVIDER": "Minio", "ENDPOINT": c.relay.URL(), "REGION": c.Region, "ACCESS_KEY_ID": c.AccessKey, "SECRET_ACCESS_KEY": c.SecretKey,
		} {
			env = append(env, "RCLONE_CONFIG_"+name+"_"+key+"="+value)
		}
	}
	var used time.Duration
	return use(program{
		copy: func() error {
			cmd := exec.CommandContext(ctx, b.rclone, "copy", "--transfers", "32", "--config", os.DevNull, "from:"+bucket, "to:"+bucket)
			cmd.Env = env
			if said, err := cmd.CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, said)
			}
			used += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
			return nil
		},
		cpu: func() (time.Duration, error) { return used, nil },
	})
}
