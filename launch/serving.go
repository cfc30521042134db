package launch

import (
	"context"
	"time"

	"millrace/client"
	"millrace/gateway/health"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

// pollInterval is the pause between two polls of a condition.
const pollInterval = 50 * time.Millisecond

// ErrNotServing is why a cluster that answers does not serve reads.
var ErrNotServing = health.ErrNotServing

// WaitServing asks for the status until it says that reads work. When ctx ends
// first, the error says what was missing.
func WaitServing(ctx context.Context, c *client.Client) (*client.Status, error) {
	var why error
	for {
		st, err := c.Status(ctx)
		switch {
		case err == nil && st.Serving:
			return st, nil
		case err == nil:
			why = ErrNotServing
		case ctx.Err() == nil:
			why = err
		case why == nil:
			why = err
		}
		if wait.For(ctx, pollInterval) != nil {
			return nil, errs.E(errs.Timeout, "wait for the cluster to serve", "", why)
		}
	}
}

// Checks returns the cluster for the health checks, which connect with cfg.
func (s *Settings) Checks(cfg client.Config) health.Cluster {
	c := health.Cluster{Client: cfg, MasterHTTP: s.Master.HTTPListen}
	for _, v := range s.Master.Voters {
		c.Founders = append(c.Founders, health.Founder{ID: v.ID, Raft: v.Raft})
	}
	return c
}
