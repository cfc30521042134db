package leader

import (
	"context"
	"errors"
	"strings"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/rpcerr"
)

// Redirect returns errs.NotLeader if the master at cc names another one as the leader. It
// is for answers that may be incomplete because they come from an older follower.
func Redirect(ctx context.Context, cc grpc.ClientConnInterface) error {
	who, err := api.NewGroupServiceClient(cc).Leader(ctx, &api.LeaderRequest{})
	if err != nil || who.GetLeads() || who.GetAddress() == "" {
		return nil //nolint:nilerr // the answer in hand will do
	}
	return &rpcerr.NotLeader{Leader: who.GetAddress()}
}

// ExplainUnknown turns the "unknown method" of an older master into a redirect, or, if that
// master leads, into the advice to upgrade. It returns any other error unchanged.
func ExplainUnknown(ctx context.Context, cc grpc.ClientConnInterface, err error) error {
	if errs.KindOf(err) != errs.Unsupported || !strings.Contains(err.Error(), "unknown method") && !strings.Contains(err.Error(), "unknown service") {
		return err
	}
	who, failed := api.NewGroupServiceClient(cc).Leader(ctx, &api.LeaderRequest{})
	if failed != nil {
		return failed
	}
	if !who.GetLeads() {
		return &rpcerr.NotLeader{Leader: who.GetAddress()}
	}
	return tooOld(who.GetId())
}

// TooOld is the error for an answer which shows that the leader at cc did not understand
// the request.
func TooOld(ctx context.Context, cc grpc.ClientConnInterface) error {
	who, err := api.NewGroupServiceClient(cc).Leader(ctx, &api.LeaderRequest{})
	if err != nil {
		return tooOld("") // only its name is unknown
	}
	return tooOld(who.GetId())
}

func tooOld(master string) error {
	who := "the master that leads"
	if master != "" {
		who = "master " + master + ", which leads,"
	}
	return errs.E(errs.Unsupported, "", "", errors.New(who+" runs an earlier version that cannot do this")).
		WithHint("upgrade all masters; millrace masters ls shows what they run")
}
