// Package registration announces a CSI plugin to the kubelet, so that nodes need no
// sidecar for that. It keeps no state: the kubelet asks again whenever either side starts.
package registration

import (
	"context"
	"fmt"
	"net"

	"google.golang.org/grpc"
)

// Serve tells the kubelet on l that a driver listens at endpoint, until ctx ends. If the
// kubelet refuses the driver, Serve returns the reason.
func Serve(ctx context.Context, l net.Listener, driver, endpoint string) error {
	serving, refuse := context.WithCancelCause(ctx)
	defer refuse(nil)
	s := grpc.NewServer()
	RegisterRegistrationServer(s, &server{
		info:   &Info{Type: "CSIPlugin", Name: driver, Endpoint: endpoint, Versions: []string{"1.0.0"}},
		refuse: refuse,
	})
	context.AfterFunc(serving, s.GracefulStop)
	refuse(s.Serve(l))
	select {
	case <-ctx.Done():
		return nil
	default:
		return context.Cause(serving)
	}
}

type server struct {
	UnimplementedRegistrationServer
	info   *Info
	refuse func(error)
}

func (s *server) GetInfo(context.Context, *InfoRequest) (*Info, error) { return s.info, nil }

func (s *server) NotifyRegistrationStatus(_ context.Context, status *Status) (*StatusResponse, error) {
	if !status.GetRegistered() {
		s.refuse(fmt.Errorf("the kubelet refuses the driver %s: %s", s.info.GetName(), status.GetError()))
	}
	return &StatusResponse{}, nil
}
