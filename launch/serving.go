package launch

import (
	"context"
	"time"

	"millrace/client"
	"millrace/gateway/health"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

// pollInterval is how often something is asked for that cannot be waited for.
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

// Checks describes the cluster to the checks of its health, which reach it as cfg says.
func (s *Settings) Checks(cfg client.Config) health.Cluster {
	c := health.Cluster{Client: cfg, MasterHTTP: s.Master.HTTPListen}
	for _, v := range s.Master.Voters {
		c.Founders = append(c.Founders, health.Founder{ID: v.ID, Raft: v.Raft})
	}
	return c
}
