package csi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"millrace/internal/errs"
)

// DefaultName is the name of the driver, unless a cluster has several.
const DefaultName = "millrace.csi"

// Plugin is one process of the driver. Controller or Node may be nil.
type Plugin struct {
	Name, Version string
	Controller    *Controller
	Node          *Node
	Log           *slog.Logger
}

// Serve answers on l until ctx ends. Calls that are under way then are canceled, and
// Kubernetes repeats them.
func (p *Plugin) Serve(ctx context.Context, l net.Listener) error {
	s := grpc.NewServer(grpc.UnaryInterceptor(p.translate), grpc.WaitForHandlers(true))
	spec.RegisterIdentityServer(s, identity{plugin: p})
	if p.Controller != nil {
		spec.RegisterControllerServer(s, p.Controller)
	}
	if p.Node != nil {
		spec.RegisterNodeServer(s, p.Node)
	}
	defer context.AfterFunc(ctx, s.Stop)()
	if err := s.Serve(l); !errors.Is(err, grpc.ErrServerStopped) {
		return err
	}
	return nil
}

// translate logs the failure of a call, and gives it the code of the specification.
// Requests are not logged, because they may hold secrets.
func (p *Plugin) translate(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	answer, err := handle(ctx, req)
	if err == nil || status.Code(err) == codes.Unimplemented {
		return answer, err
	}
	p.Log.WarnContext(ctx, "a call failed", "call", info.FullMethod, "err", err)
	return nil, status.Error(codeOf(errs.KindOf(err)), err.Error())
}

func codeOf(kind errs.Kind) codes.Code {
	switch kind {
	case errs.Invalid, errs.NotDir, errs.ReadOnly:
		return codes.InvalidArgument
	case errs.NotFound:
		return codes.NotFound
	case errs.Exists:
		return codes.AlreadyExists
	case errs.Permission:
		return codes.PermissionDenied
	case errs.Busy:
		return codes.Aborted
	case errs.NoSpace:
		return codes.ResourceExhausted
	case errs.Unavailable, errs.NotLeader, errs.Throttled, errs.Incompatible:
		return codes.Unavailable
	case errs.Timeout, errs.Canceled:
		return codes.DeadlineExceeded
	default:
		return codes.Internal
	}
}

func failf(kind errs.Kind, format string, a ...any) error {
	return errs.E(kind, "", "", fmt.Errorf(format, a...))
}

type identity struct {
	spec.UnimplementedIdentityServer
	plugin *Plugin
}

func (i identity) GetPluginInfo(context.Context, *spec.GetPluginInfoRequest) (*spec.GetPluginInfoResponse, error) {
	return &spec.GetPluginInfoResponse{Name: i.plugin.Name, VendorVersion: i.plugin.Version}, nil
}

func (identity) GetPluginCapabilities(context.Context, *spec.GetPluginCapabilitiesRequest) (*spec.GetPluginCapabilitiesResponse, error) {
	service := &spec.PluginCapability_Service{Type: spec.PluginCapability_Service_CONTROLLER_SERVICE}
	return &spec.GetPluginCapabilitiesResponse{
		Capabilities: []*spec.PluginCapability{{Type: &spec.PluginCapability_Service_{Service: service}}},
	}, nil
}

// Probe does not ask the cluster, since no restart of the plugin would help that.
func (identity) Probe(context.Context, *spec.ProbeRequest) (*spec.ProbeResponse, error) {
	return &spec.ProbeResponse{Ready: wrapperspb.Bool(true)}, nil
}
