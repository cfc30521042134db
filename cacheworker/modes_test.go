package cacheworker

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"millrace/internal/errs"
	"millrace/internal/rpcerr"
)

func TestALeaderWithoutTheCallAllowsNothing(t *testing.T) {
	answer := rpcerr.FromStatus(status.Error(codes.Unimplemented, "unknown method AuthorizeTicket for service millrace.v2.NamespaceService"))
	g := modeGuard{callLeader: func(context.Context, func(context.Context, *grpc.ClientConn) error) error { return answer }}
	if err := g.ask(t.Context(), nil); !errors.Is(err, errs.Unsupported) {
		t.Errorf("got %v", err)
	}
}
