package cacheworker

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"millrace/internal/errs"
	"millrace/internal/rpcerr"
)

func TestOnlyAnOldMasterWaivesModes(t *testing.T) {
	const words = "unknown method AuthorizeTicket for service millrace.v1.NamespaceService"
	for _, tc := range []struct {
		answer  error
		allowed bool
	}{
		{rpcerr.FromStatus(status.Error(codes.Unimplemented, words)), true},
		{errs.E(errs.Unsupported, "stat", "/"+words, nil), false},
	} {
		g := modeGuard{callLeader: func(context.Context, func(context.Context, *grpc.ClientConn) error) error { return tc.answer }}
		if err := g.ask(t.Context(), nil); (err == nil) != tc.allowed {
			t.Errorf("after %q: %v", tc.answer, err)
		}
	}
}
