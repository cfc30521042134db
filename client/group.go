package client

import (
	"context"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/leader"
)

// GroupMember is a master of the group, or one that waits to be added.
type GroupMember struct {
	ID string `json:"id"`
	// Address is that of its gRPC service, Raft where the other masters reach
	// it. Address is empty if the leader never heard of it.
	Address string `json:"address"`
	Raft    string `json:"raft"`
	// State is "leader", "follower", "silent" (not heard of for 3 s), "empty"
	// (its disk is, though the group counts on it), "damaged" (it is about to be
	// rebuilt), "joining" (it catches up,
	// and has no vote yet) or "waiting" (to be added).
	State        string `json:"state"`
	AppliedIndex uint64 `json:"applied_index"` // of the last entry of the Raft log that it has applied
	Version      string `json:"version"`       // of its program; empty: unknown
}

// Masters lists the group of the masters, in the order of their IDs.
func (c *Client) Masters(ctx context.Context) ([]GroupMember, error) {
	var out []GroupMember
	err := c.group(ctx, "list masters", "", func(ctx context.Context, g api.GroupServiceClient) error {
		reply, err := g.ListMasters(ctx, &api.ListMastersRequest{})
		out = make([]GroupMember, 0, len(reply.GetMasters()))
		for _, m := range reply.GetMasters() {
			out = append(out, GroupMember{
				ID: m.GetId(), Address: m.GetAddress(), Raft: m.GetRaft(), State: m.GetState(), AppliedIndex: m.GetAppliedIndex(),
				Version: m.GetVersion(),
			})
		}
		return err
	})
	return out, err
}

// AddMaster makes a master that waits a voter of the group, and returns when
// it has caught up. With large native under-stores that takes minutes.
func (c *Client) AddMaster(ctx context.Context, id string) error {
	return c.masters.CallFor(ctx, catchUpTimeouts*c.cfg.CallTimeout.Std(), "add master", id, func(ctx context.Context, cc *grpc.ClientConn) error {
		_, err := api.NewGroupServiceClient(cc).AddMaster(ctx, &api.AddMasterRequest{Id: id})
		return err
	})
}

// catchUpTimeouts is how many times Config.CallTimeout a new master may take to catch up.
const catchUpTimeouts = 30

// RemoveMaster takes a master out of the group.
func (c *Client) RemoveMaster(ctx context.Context, id string) error {
	var r removal
	return c.group(ctx, "remove master", id, func(ctx context.Context, g api.GroupServiceClient) error {
		_, err := g.RemoveMaster(ctx, &api.RemoveMasterRequest{Id: id})
		return r.outcome(err)
	})
}

// removal is a call that takes something away and is repeated until it is answered.
type removal struct {
	begun bool // an attempt may have done it, and its answer was lost
}

// outcome returns what an attempt means: what is not found was removed by one before,
// if any came so far.
func (r *removal) outcome(err error) error {
	if r.begun && errs.KindOf(err) == errs.NotFound {
		return nil
	}
	r.begun = r.begun || errs.KindOf(err) != errs.NotLeader // who does not lead did nothing
	return err
}

// TransferLeadership makes another master lead: the one of that ID, or, if it is
// empty, the one that has applied most.
func (c *Client) TransferLeadership(ctx context.Context, id string) error {
	transfer := func(ctx context.Context, cc *grpc.ClientConn) error {
		_, err := api.NewGroupServiceClient(cc).TransferLeadership(ctx, &api.TransferLeadershipRequest{Id: id})
		return err
	}
	how := leader.Always
	if id == "" {
		how = leader.IfRefused // the next leader would give it away once more
	}
	return errs.Wrap(c.masters.Retry(ctx, how, transfer), "transfer leadership to", id)
}

// group asks the leader something about the masters. All of it may be asked
// again.
func (c *Client) group(ctx context.Context, op, id string, f func(context.Context, api.GroupServiceClient) error) error {
	return c.masters.Call(ctx, op, id, func(ctx context.Context, cc *grpc.ClientConn) error {
		return f(ctx, api.NewGroupServiceClient(cc))
	})
}
