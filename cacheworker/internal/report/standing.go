package report

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync"

	"github.com/google/renameio/v2"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/cacheworker/internal/statefile"
	"millrace/internal/errs"
)

// historyFile holds the last mark in the data directory.
const historyFile = "history.json"

// standing is whether the worker may act for its masters. It keeps the last mark that a leader has
// given of its state, and what the leader has said against the worker. It is safe for concurrent use.
type standing struct {
	name  string           // of the file
	saved *api.HistoryMark // what that holds; only save uses it

	mu        sync.Mutex
	seen      *api.HistoryMark // never changed in place
	oldImage  error            // until a leader's history has the mark
	duplicate error            // for good, lest a clone take over when the original restarts
}

// loadStanding does without a mark that cannot be read: the other workers have theirs.
func loadStanding(dataDir string, log *slog.Logger) *standing {
	name, seen := filepath.Join(dataDir, historyFile), &api.HistoryMark{}
	if err := statefile.Read("read the masters' history", name, func(b []byte) error {
		return protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(b, seen)
	}); err != nil {
		log.Warn("this worker cannot tell whether its masters have started from an old image", "err", err)
		seen.Reset()
	}
	return &standing{name: name, saved: seen, seen: seen}
}

func (s *standing) mark() *api.HistoryMark {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.seen
}

// save writes the mark, if it is new. After a crash an older one is as true.
func (s *standing) save() error {
	seen := s.mark()
	if proto.Equal(seen, s.saved) {
		return nil
	}
	b, err := protojson.Marshal(seen)
	if err == nil {
		err = renameio.WriteFile(s.name, append(b, '\n'), 0o600)
	}
	if err == nil {
		s.saved = seen
	}
	return errs.Wrap(err, "write the masters' history", s.name)
}

// present completes a heartbeat.
func (s *standing) present(r *api.HeartbeatRequest) *api.HeartbeatRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.Seen, r.Duplicate = s.seen, s.duplicate != nil
	return r
}

// advance takes the mark with which a leader has answered a heartbeat. It vouches only for the mark
// that it was shown.
func (s *standing) advance(told *api.HeartbeatRequest, reply *api.HeartbeatReply) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if reply.GetMark() != nil && s.seen == told.GetSeen() {
		s.seen, s.oldImage = reply.GetMark(), nil
	}
}

// refused takes the error of a heartbeat.
func (s *standing) refused(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if errors.Is(err, errs.Stale) {
		s.oldImage = err
	} else if errors.Is(err, errs.Exists) {
		s.duplicate = err
	}
}

func (s *standing) refusal() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.duplicate != nil {
		return s.duplicate
	}
	return s.oldImage
}

// Refusal says why the worker must not act for its masters: they have started from an old image, or
// another process has its ID. It is nil if it may.
func (m *Masters) Refusal() error { return m.standing.refusal() }

// withRun has the calls of ctx say who makes them, and what that worker has seen.
func (m *Masters) withRun(ctx context.Context) context.Context {
	run := &api.WorkerRun{Seen: m.standing.mark()}
	run.WorkerId, run.StartEpoch = m.worker.Identity()
	b, _ := proto.Marshal(run) // its strings are IDs
	return metadata.AppendToOutgoingContext(ctx, api.WorkerRunKey, string(b))
}
