package copier

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"os"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// manifestChunk is the most that ReadManifest returns.
const manifestChunk = 1 << 20

// ReadManifest implements api.CopyServiceServer.
func (s *Service) ReadManifest(ctx context.Context, r *api.ReadManifestRequest) (*api.ReadManifestReply, error) {
	t, err := block.ParseTicket(r.GetTicket())
	if err != nil || r.GetOffset() < 0 || r.GetOffset() > t.Length {
		return nil, errs.Errorf(errs.Invalid, "the request has no valid ticket, or an offset outside of the file")
	}
	if _, err := s.cfg.Source(ctx, t.MountID); err != nil {
		return nil, err
	}
	reply := &api.ReadManifestReply{Data: make([]byte, min(manifestChunk, t.Length-r.GetOffset()))}
	return reply, s.readAt(ctx, t, reply.GetData(), r.GetOffset())
}

// WriteManifest implements api.CopyServiceServer. Under-stores want to know the size first, so the
// manifest passes through a file without a name.
func (s *Service) WriteManifest(stream grpc.ClientStreamingServer[api.WriteManifestRequest, api.WriteManifestReply]) error {
	ctx, release := s.cfg.UntilStop(stream.Context())
	defer release()
	spool, err := os.CreateTemp(s.cfg.SpoolDir, "manifest")
	if err == nil {
		defer spool.Close()
		err = os.Remove(spool.Name())
	}
	if err != nil {
		return errs.Wrap(err, "spool a manifest in", s.cfg.SpoolDir)
	}
	f, sum := &file{s: s, pace: s.cfg.Join("", 0), progress: func(int64) {}}, sha256.New()
	defer f.pace.Leave()
	for {
		r, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		if _, err := io.MultiWriter(spool, sum).Write(r.GetData()); err != nil {
			return errs.Wrap(err, "spool a manifest in", s.cfg.SpoolDir)
		}
		if f.size += int64(len(r.GetData())); f.target == nil {
			f.target = r.GetTarget()
		}
	}
	f.label = newLabel("", sum.Sum(nil))
	f.read = func(_ context.Context, p []byte, offset int64) error { return ufs.ReadBody(spool, p, offset) }
	if err := f.copy(ctx); err != nil {
		return err
	}
	return stream.SendAndClose(&api.WriteManifestReply{})
}
