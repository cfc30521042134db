package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"os"
	"path/filepath"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/leader"
)

// Backup describes a backup of the masters' state.
type Backup struct {
	ClusterID string `json:"cluster_id"`
	// Index is that of the last entry of the masters' log that it holds.
	Index uint64 `json:"index"`
	Bytes int64  `json:"bytes"`
	// LostJobFiles counts the lists of jobs and of their failures that no master gave.
	LostJobFiles int `json:"lost_job_files"`
}

// BackUp writes the masters' state to a file that only its owner may read, for `millrace
// masters restore`. The file appears, or replaces an earlier one, when all of it is on the disk.
func (c *Client) BackUp(ctx context.Context, file string) (b Backup, err error) {
	const op = "back up masters to"
	if info, err := os.Lstat(file); err == nil && !info.Mode().IsRegular() {
		return b, errs.E(errs.Invalid, op, file, errors.New("it is there, and is no regular file")).WithHint("name a file")
	}
	err = c.masters.Retry(ctx, leader.Always, func(ctx context.Context, cc *grpc.ClientConn) error {
		return writeWhole(file, func(w io.Writer) (err error) {
			b, err = receiveBackup(ctx, cc, w)
			return err
		})
	})
	return b, errs.Wrap(err, op, file)
}

func receiveBackup(ctx context.Context, cc *grpc.ClientConn, w io.Writer) (Backup, error) {
	stream, err := api.NewGroupServiceClient(cc).Backup(ctx, &api.BackupRequest{})
	if err != nil {
		return Backup{}, err
	}
	var end *api.BackupEnd
	sum, size := sha256.New(), int64(sha256.Size)
	for {
		reply, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return Backup{}, err
		}
		n, err := io.MultiWriter(w, sum).Write(reply.GetData())
		if err != nil {
			return Backup{}, err
		}
		end, size = reply.GetEnd(), size+int64(n)
	}
	if !bytes.Equal(sum.Sum(nil), end.GetSha256()) {
		return Backup{}, errs.E(errs.Corrupt, "", "", errors.New("what arrived does not have the master's checksum")).WithHint("try again")
	}
	_, err = w.Write(end.GetSha256())
	return Backup{ClusterID: end.GetClusterId(), Index: end.GetAppliedIndex(), Bytes: size, LostJobFiles: int(end.GetLostJobFiles())}, err
}

// writeWhole makes a file of mode 0600 with all that fill writes, or changes nothing.
func writeWhole(file string, fill func(io.Writer) error) error {
	dir, err := os.Open(filepath.Dir(file))
	if err != nil {
		return err
	}
	defer dir.Close()
	f, err := os.CreateTemp(dir.Name(), ".millrace-backup-*")
	if err != nil {
		return err
	}
	if err = fill(f); err == nil {
		err = f.Sync()
	}
	if err = cmp.Or(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), file)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // the first error says more
		return err
	}
	return dir.Sync()
}
