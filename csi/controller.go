package csi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"millrace/client"
	"millrace/internal/errs"
)

// Controller is the service that makes and deletes dynamic volumes. It offers neither
// snapshots nor expansion: these calls answer UNIMPLEMENTED.
type Controller struct {
	spec.UnimplementedControllerServer
	Client *client.Client

	busy sync.Map // the directories that a call is working on
}

// ControllerGetCapabilities says that volumes can be made and deleted.
func (*Controller) ControllerGetCapabilities(context.Context, *spec.ControllerGetCapabilitiesRequest) (*spec.ControllerGetCapabilitiesResponse, error) {
	rpc := &spec.ControllerServiceCapability_RPC{Type: spec.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME}
	return &spec.ControllerGetCapabilitiesResponse{
		Capabilities: []*spec.ControllerServiceCapability{{Type: &spec.ControllerServiceCapability_Rpc{Rpc: rpc}}},
	}, nil
}

// CreateVolume makes a directory below the path of the storage class. If the class is
// shared, it makes nothing, and the volume shows that path.
func (c *Controller) CreateVolume(ctx context.Context, r *spec.CreateVolumeRequest) (*spec.CreateVolumeResponse, error) {
	if err := checkCreate(r); err != nil {
		return nil, err
	}
	parent, err := pathOf(r.GetParameters(), keyShared)
	if err != nil {
		return nil, err
	}
	shared, err := strconv.ParseBool(cmp.Or(r.GetParameters()[keyShared], "false"))
	if err != nil {
		return nil, failf(errs.Invalid, "the parameter shared must be true or false")
	}
	dir := path.Join(parent, directoryName(r.GetName()))
	if shared {
		v := &spec.Volume{VolumeId: sharedID(dir), VolumeContext: volumeAttributes(parent, r.GetVolumeCapabilities())}
		return &spec.CreateVolumeResponse{Volume: v}, c.offers(ctx, parent, r.GetVolumeCapabilities())
	}
	id, err := ownID(dir)
	if err != nil {
		return nil, err
	}
	v := &spec.Volume{VolumeId: id, VolumeContext: volumeAttributes(dir, r.GetVolumeCapabilities())}
	err = c.exclusively(dir, func() (err error) {
		v.CapacityBytes, err = c.makeDirectory(ctx, dir, r.GetCapacityRange())
		return err
	})
	return &spec.CreateVolumeResponse{Volume: v}, err
}

func checkCreate(r *spec.CreateVolumeRequest) error {
	switch size := r.GetCapacityRange(); {
	case r.GetName() == "" || len(r.GetVolumeCapabilities()) == 0:
		return failf(errs.Invalid, "the request needs a name and capabilities")
	case r.GetVolumeContentSource() != nil:
		return failf(errs.Invalid, "a volume cannot be made from a snapshot or from another volume")
	case len(r.GetMutableParameters()) > 0:
		return failf(errs.Invalid, "volumes have no parameters that can be changed")
	case size.GetRequiredBytes() < 0 || !fits(size.GetRequiredBytes(), size):
		return failf(errs.Invalid, "the required capacity is negative or above the limit")
	}
	return checkCapabilities(r.GetVolumeCapabilities()...)
}

// directoryName keeps names such as Kubernetes gives, and hashes all others.
func directoryName(name string) string {
	const longest = 63
	if len(name) <= longest && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-") == "" {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	return "volume_" + hex.EncodeToString(sum[:16])
}

// DeleteVolume deletes the directory that CreateVolume made, with all files in it. The
// files of shared and static volumes stay.
func (c *Controller) DeleteVolume(ctx context.Context, r *spec.DeleteVolumeRequest) (*spec.DeleteVolumeResponse, error) {
	if r.GetVolumeId() == "" {
		return nil, failf(errs.Invalid, "the request needs a volume ID")
	}
	dir, err := ownDirectory(ctx, c.Client, r.GetVolumeId())
	if dir == "" {
		return &spec.DeleteVolumeResponse{}, err
	}
	return &spec.DeleteVolumeResponse{}, c.exclusively(dir, func() error { return c.deleteDirectory(ctx, dir) })
}

// ValidateVolumeCapabilities confirms reading, and writing where the under-store allows it.
func (c *Controller) ValidateVolumeCapabilities(ctx context.Context, r *spec.ValidateVolumeCapabilitiesRequest) (*spec.ValidateVolumeCapabilitiesResponse, error) {
	id, wanted := r.GetVolumeId(), r.GetVolumeCapabilities()
	if id == "" || len(wanted) == 0 {
		return nil, failf(errs.Invalid, "the request needs a volume ID and capabilities")
	}
	dir, err := ownDirectory(ctx, c.Client, id)
	if err != nil {
		return nil, err
	}
	if dir = cmp.Or(dir, sharedDirectory(id), r.GetVolumeContext()[keyPath]); dir == "" {
		return nil, failf(errs.NotFound, "the volume %q has no path", id)
	}
	switch err := cmp.Or(c.offers(ctx, dir, wanted), checkCapabilities(wanted...)); {
	case errors.Is(err, errs.Invalid):
		return &spec.ValidateVolumeCapabilitiesResponse{Message: err.Error()}, nil
	case err != nil:
		return nil, err
	}
	return &spec.ValidateVolumeCapabilitiesResponse{
		Confirmed: &spec.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeContext: r.GetVolumeContext(), VolumeCapabilities: wanted},
	}, nil
}

// offers checks that a directory exists, and can be written if that is wanted.
func (c *Controller) offers(ctx context.Context, dir string, wanted []*spec.VolumeCapability) error {
	switch e, err := c.Client.Stat(ctx, dir, client.StatOptions{}); {
	case err != nil:
		return err
	case !e.Dir:
		return failf(errs.Invalid, "%q is a file, but a volume is a directory", dir)
	case !e.Writable && slices.ContainsFunc(wanted, writes):
		return failf(errs.Invalid, "%q cannot be written: ask for ReadOnlyMany, or give its under-store write=through", dir)
	}
	return nil
}

func (c *Controller) exclusively(dir string, work func() error) error {
	if _, taken := c.busy.LoadOrStore(dir, nil); taken {
		return failf(errs.Busy, "another call is working on %q", dir)
	}
	defer c.busy.Delete(dir)
	return work()
}
