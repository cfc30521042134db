package scheduler

import (
	"context"
	"time"

	"millrace/api"
	"millrace/cachemaster/jobfiles"
	"millrace/internal/wait"
)

// tendInterval is how often a master checks for files that it lacks.
const tendInterval = 3 * time.Second

// FileService gives other masters this one's files of jobs, and takes theirs.
type FileService struct {
	api.UnimplementedJobFileServiceServer

	Dir jobfiles.Dir
}

// WriteJobFile implements api.JobFileServiceServer.
func (s *FileService) WriteJobFile(_ context.Context, r *api.WriteJobFileRequest) (*api.WriteJobFileReply, error) {
	return &api.WriteJobFileReply{}, s.Dir.Write(r.GetName(), r.GetPacked())
}

// ReadJobFile implements api.JobFileServiceServer.
func (s *FileService) ReadJobFile(_ context.Context, r *api.ReadJobFileRequest) (*api.ReadJobFileReply, error) {
	packed, err := s.Dir.Read(r.GetName())
	return &api.ReadJobFileReply{Packed: packed}, err
}

// KeepFiles manages this master's files of jobs until ctx ends, whoever leads: when
// jobs have changed, after a failure, and once a minute.
func (s *Scheduler) KeepFiles(ctx context.Context) {
	var tended time.Time
	var index uint64
	for wait.For(ctx, tendInterval) == nil {
		st := s.Raft.State()
		// A master that has not caught up does not know what is needed.
		if s.Raft.Ready() != nil || st.JobsIndex == index && time.Since(tended) < time.Minute {
			continue
		}
		if err := s.Files.Tend(ctx, st, time.Now()); err != nil {
			s.Log.Debug("files of load jobs are not as they should be", "error", err)
			continue
		}
		tended, index = time.Now(), st.JobsIndex
	}
}
