package client

import (
	"context"
	"crypto/rand"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/client/internal/leader"
)

// CopySpec says what a copy job copies.
type CopySpec struct {
	// Source is a file or a directory, and Target is what is to be the same as that.
	Source string `json:"source"`
	Target string `json:"target"`
	// Delete removes from the target what the source lacks.
	Delete bool `json:"delete"`
}

// Copy says what a copy job is to do.
type Copy struct {
	CopySpec

	// Options may have filters, limits and Verify.
	Options LoadOptions
	// Every is as in Load.
	Every string
}

// StartCopy starts a copy job and returns its ID. The methods for load jobs take that too.
func (c *Client) StartCopy(ctx context.Context, job Copy) (id string, _ error) {
	source, err := clean("copy", job.Source)
	if err != nil {
		return "", err
	}
	target, err := clean("copy to", job.Target)
	if err != nil {
		return "", err
	}
	r := &api.StartCopyRequest{
		Copy:    &api.CopySpec{Source: []byte(source), Target: []byte(target), Delete: job.Delete},
		Options: job.Options.proto(), Every: job.Every, IdempotencyKey: rand.Text(),
	}
	err = c.masters.Call(ctx, "copy", source, func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewJobServiceClient(cc).StartCopy(ctx, r)
		id = reply.GetId()
		return leader.ExplainUnknown(ctx, cc, err)
	})
	return id, err
}

func copySpecOf(in *api.CopySpec) *CopySpec {
	if in == nil {
		return nil
	}
	return &CopySpec{Source: string(in.GetSource()), Target: string(in.GetTarget()), Delete: in.GetDelete()}
}
