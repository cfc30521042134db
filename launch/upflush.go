package launch

import (
	"context"

	"millrace/client"
	"millrace/internal/daemon"
	"millrace/internal/security"
	"millrace/launch/internal/up"
)

// withAdmin calls do with a client that has all rights.
func (c *localCluster) withAdmin(ctx context.Context, do func(*client.Client) error) error {
	return c.withClient(ctx, security.Master, c.masters, do)
}

func (c *localCluster) uploads(ctx context.Context) *up.Uploads {
	return &up.Uploads{DataDir: c.plan.DataDir, Log: c.log, Waiting: func() { c.notify(ctx, daemon.Busy) }}
}

// flushAtEnd adds the role that waits for pending uploads. Roles stop in reverse, so it does that
// after the mount and the gateway have committed their files, and while the servers still run.
func (c *localCluster) flushAtEnd(ctx context.Context) error {
	c.group.Start(ctx, "write-back", func(ctx context.Context) error {
		<-ctx.Done()
		if !up.HasWriteBack(c.plan.DataDir) || c.replace.Load() != nil || c.resources.mount() != nil { // or another binary continues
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
