package scenario

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
	"millrace/bench/work"
)

// Copy measures `millrace copy` beside `rclone copy --transfers 32` between two distant servers.
// Each turn has a new target. Small objects are then copied again, unchanged. rclone's CPU time is
// that of the "commands".
func Copy(name string, d rig.Dataset) work.Row {
	return work.Row{
		Name: name, Fixed: true, Server: system.MinIO, Link: system.Far(), Stored: []rig.Dataset{d}, NoMount: true,
		Systems: []system.System{system.Up{OnDisk: true}.Named("up"), system.Unmanaged("rclone", score.Peer, "rclone")},
		Targets: []score.Target{score.Rate().Beside("rclone").AtLeast(0.8)},
		Work: func(ctx context.Context, t *work.Turn) error {
			to, err := t.Site.NewBucket(ctx)
			if err != nil {
				return err
			}
			t.Defer(to.Close)
			copyAll := func() error { return rclone(ctx, t.Site.Bucket.Endpoint, to.Endpoint) }
			if t.Kind == score.Ours {
				copyAll = func() error { return t.Run(ctx, "copy", "/from", "/to") }
				if err := bindBoth(ctx, t, to); err != nil {
					return err
				}
			}
			if err = t.Measure(ctx, work.Size(d), copyAll); err == nil && work.Size(d).Unit != score.MiB {
				err = t.Phase("unchanged").Measure(ctx, work.Size(d), copyAll)
			}
			if err != nil {
				return err
			}
			return work.CompareBucket(ctx, to, d)
		},
	}
}

func bindBoth(ctx context.Context, t *work.Turn, to *system.Bucket) error {
	const uri = "s3://" + system.BucketName
	return errors.Join(t.Run(ctx, "ufs", "add", "/from", uri), t.Run(ctx, "ufs", "add", "/to", uri,
		"--ufs-opt", "write=through", "--ufs-opt", "endpoint="+to.Endpoint.URL, "--ufs-opt", "credentials_file="+to.Credentials))
}

func rclone(ctx context.Context, from, to rig.Endpoint) error {
	cmd := exec.CommandContext(ctx, "rclone", "copy", "--transfers", "32", "--config", os.DevNull, "from:"+system.BucketName, "to:"+system.BucketName)
	cmd.Env = append(os.Environ(), system.Env(from)...)
	for remote, e := range map[string]rig.Endpoint{"FROM": from, "TO": to} {
		for key, value := range map[string]string{
			"TYPE": "s3", "PROVIDER": "Minio", "ENDPOINT": e.URL, "REGION": e.Region, "ACCESS_KEY_ID": e.AccessKey, "SECRET_ACCESS_KEY": e.SecretKey,
		} {
			cmd.Env = append(cmd.Env, "RCLONE_CONFIG_"+remote+"_"+key+"="+value)
		}
	}
	if said, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, said)
	}
	return nil
}
