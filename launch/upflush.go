package launch

import (
	"context"
	"errors"
	"log/slog"

	"millrace/client"
	"millrace/internal/daemon"
	"millrace/internal/security"
	"millrace/launch/internal/up"
)

// withAdmin calls do with a client that has all rights.
func (c *localCluster) withAdmin(ctx context.Context, do func(*client.Client) error) error {
	quiet := slog.New(slog.DiscardHandler)
	through, err := security.Open(c.settings.Security, security.Master, quiet)
	if err != nil {
		return err
	}
	cl, err := client.Dial(ctx, c.settings.ClientConfig(c.masters, c.deps.Version, through), quiet, nil)
	if err != nil {
		return err
	}
	return errors.Join(do(cl), cl.Close())
}

func (c *localCluster) uploads(ctx context.Context) *up.Uploads {
	return &up.Uploads{DataDir: c.plan.DataDir, Log: c.log, Waiting: func() { c.notify(ctx, daemon.Busy) }}
}

// flushAtEnd adds the role that waits for pending uploads. Roles stop in reverse, so it does that
// after the mount and the gateway have committed their files, and while the servers still run.
func (c *localCluster) flushAtEnd(ctx context.Context) error {
	c.group.Start(ctx, "write-back", func(ctx context.Context) error {
		<-ctx.Done()
		if !up.HasWriteBack(c.plan.DataDir) {
			return nil
		}
		ctx = context.WithoutCancel(ctx)
		return c.withAdmin(ctx, func(cl *client.Client) error { return c.uploads(ctx).Finish(ctx, cl) })
	})
	if !c.plan.WritesBack() {
		return nil
	}
	return c.uploads(ctx).MarkUnflushed()
}
