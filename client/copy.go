package client

import (
	"context"
	"crypto/rand"

	"google.golang.org/grpc"

	"millrace/api"
)

// CopySpec says what a copy job copies.
type CopySpec struct {
	// Source is a file or a directory, and Target is what is to be the same as that.
	Source string `json:"source"`
	Target string `json:"target"`
	// Delete removes from the target what the source lacks.
	Delete bool `json:"delete"`
	// MaxDelete, unless it is nil, has the job remove nothing and fail if Delete would remove more files.
	MaxDelete *int64 `json:"max_delete,omitempty"`
	// BackupDir, unless it is empty, gets what the job would remove or replace, under the same relative
	// paths. It must be in the target's under-store, and outside of source and target.
	BackupDir string `json:"backup_dir,omitempty"`
	// IgnoreETags is for a source whose ETags look like MD5 sums, and are none.
	IgnoreETags bool `json:"ignore_etags,omitempty"`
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
	if job.BackupDir != "" {
		if job.BackupDir, err = clean("back up to", job.BackupDir); err != nil {
			return "", err
		}
	}
	r := &api.StartCopyRequest{
		Copy: &api.CopySpec{
			Source: []byte(source), Target: []byte(target), Delete: job.Delete,
			MaxDelete: job.MaxDelete, BackupDir: []byte(job.BackupDir), IgnoreEtags: job.IgnoreETags,
		},
		Options: job.Options.proto(), Every: job.Every, IdempotencyKey: rand.Text(),
	}
	err = c.masters.Call(ctx, "copy", source, func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewJobServiceClient(cc).StartCopy(ctx, r)
		id = reply.GetId()
		return err
	})
	return id, err
}

func copySpecOf(in *api.CopySpec) *CopySpec {
	if in == nil {
		return nil
	}
	return &CopySpec{
		Source: string(in.GetSource()), Target: string(in.GetTarget()), Delete: in.GetDelete(),
		MaxDelete: in.MaxDelete, BackupDir: string(in.GetBackupDir()), IgnoreETags: in.GetIgnoreEtags(),
	}
}
