package csi

import (
	"context"
	"path"
	"strings"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"millrace/client"
	"millrace/csi/mounter"
	"millrace/internal/errs"
)

// Node is the service that the kubelet calls.
type Node struct {
	spec.UnimplementedNodeServer
	ID      string // the name of the node
	Grants  Grants
	Client  *client.Client
	Mounter *mounter.Client
}

// NodeGetInfo names no topology, because every node reaches every volume.
func (n *Node) NodeGetInfo(context.Context, *spec.NodeGetInfoRequest) (*spec.NodeGetInfoResponse, error) {
	return &spec.NodeGetInfoResponse{NodeId: n.ID}, nil
}

// NodeGetCapabilities names none: volumes are not staged, and have no size.
func (*Node) NodeGetCapabilities(context.Context, *spec.NodeGetCapabilitiesRequest) (*spec.NodeGetCapabilitiesResponse, error) {
	return &spec.NodeGetCapabilitiesResponse{}, nil
}

// NodePublishVolume mounts a volume for one pod.
func (n *Node) NodePublishVolume(ctx context.Context, r *spec.NodePublishVolumeRequest) (*spec.NodePublishVolumeResponse, error) {
	capability, attributes := r.GetVolumeCapability(), r.GetVolumeContext()
	if err := checkTarget(r.GetVolumeId(), r.GetTargetPath()); err != nil {
		return nil, err
	}
	if err := checkCapabilities(capability); err != nil {
		return nil, err
	}
	dir, err := pathOf(attributes, keyOptions)
	if err != nil {
		return nil, err
	}
	options, readOnly, err := mountOptions(append([]string{attributes[keyOptions]}, capability.GetMount().GetMountFlags()...))
	if err != nil {
		return nil, err
	}
	if attributes[keyInline] == "true" || strings.HasPrefix(r.GetVolumeId(), sharedPrefix) {
		granted, err := n.Grants.check(ctx, n.Client, attributes[keyNamespace], dir)
		if err != nil {
			return nil, err
		}
		readOnly = readOnly || !granted
	}
	writable := writes(capability) || attributes[keyWritable] == "true"
	return &spec.NodePublishVolumeResponse{}, n.Mounter.Publish(ctx, mounter.Volume{
		Target: r.GetTargetPath(), Path: dir, Options: options, ReadOnly: readOnly || r.GetReadonly() || !writable,
	})
}

// NodeUnpublishVolume removes all that NodePublishVolume made.
func (n *Node) NodeUnpublishVolume(ctx context.Context, r *spec.NodeUnpublishVolumeRequest) (*spec.NodeUnpublishVolumeResponse, error) {
	if err := checkTarget(r.GetVolumeId(), r.GetTargetPath()); err != nil {
		return nil, err
	}
	return &spec.NodeUnpublishVolumeResponse{}, n.Mounter.Unpublish(ctx, r.GetTargetPath())
}

func checkTarget(id, target string) error {
	if id == "" || !path.IsAbs(target) {
		return failf(errs.Invalid, "the request needs a volume ID and an absolute target path")
	}
	return nil
}
