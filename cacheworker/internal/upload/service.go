// Package upload is a worker's part of write-back: it makes the attempts with which the leader
// brings the keys of an under-store to their state in the tree (service.go, attempt.go). A key gets
// a regular file (file.go), whose bytes come from segments or from another object (body.go), or a
// directory or a link, or is removed (entries.go). What is attempted when, and what follows from an
// outcome, is the leader's business.
//
// Invariants:
//   - Nothing but the recorded version is replaced or removed, and nothing through a symbolic link.
//   - A failure after which the under-store may have changed, or may yet, is unconfirmed.
//   - An attempt ends with its call, and when it stalls.
//   - The memory of an attempt does not grow with its file.
package upload

import (
	"context"
	"io"
	"sync/atomic"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/internal/errs"
	"millrace/internal/gopool"
	"millrace/ufs"
)

const (
	// maxAttempts bounds those that run, among them those whose system calls hang.
	maxAttempts    = 4096
	idleGoroutines = 64
	maxFailure     = 2048 // bytes of its text
)

// Tree has the bytes of files.
type Tree interface {
	// Open returns the bytes e of a version, and looks for them where known says first. It is
	// errs.Stale if they are gone.
	Open(ctx context.Context, version *api.ExtentsRequest, known *api.ExtentsReply, e block.Extent) io.ReadCloser
	// CopyUp copies a version from its object into segments; errs.Stale if that is gone.
	CopyUp(ctx context.Context, c *api.CopyUp) error
}

// Target is an open under-store.
type Target struct {
	Store ufs.Store
	Links bool // it has symbolic links
}

// Config is what a service is given.
type Config struct {
	Worker string // its ID
	// Open opens the under-store of a volume, until release is called.
	Open   func(ctx context.Context, volume uint64) (_ Target, release func(), _ error)
	Tree   Tree
	Sender *sender.Sender
}

// Service implements api.UploadServiceServer. It is safe for concurrent use.
type Service struct {
	api.UnimplementedUploadServiceServer

	cfg      Config
	attempts *gopool.Owner
	running  atomic.Int32
}

// New makes a service, and starts nothing.
func New(cfg Config) *Service { return &Service{cfg: cfg, attempts: gopool.NewOwner(idleGoroutines)} }

// Run ends the attempts when ctx ends, and waits for them.
func (s *Service) Run(ctx context.Context) {
	<-ctx.Done()
	s.attempts.Close()
}

// Upload implements api.UploadServiceServer.
func (s *Service) Upload(ctx context.Context, r *api.UploadRequest) (*api.UploadReply, error) {
	if r.GetWorker() != s.cfg.Worker {
		return failure(errs.Errorf(errs.Unavailable, "its address belongs to the worker %s now", s.cfg.Worker), false), nil
	}
	if err := validate(r); err != nil {
		return nil, err
	}
	ctx, transfer := s.cfg.Sender.NewTransfer(ctx)
	defer transfer.Cancel(nil)
	defer transfer.Watch()()
	defer context.AfterFunc(s.attempts.Life, func() { transfer.Cancel(sender.ErrStopping) })() //nolint:contextcheck // it ends with either
	done, err := s.start(ctx, &attempt{s: s, r: r, key: string(r.GetOver().GetPath()), over: string(r.GetOver().GetTag()), transfer: transfer})
	if err != nil {
		return failure(err, false), nil
	}
	select {
	case reply := <-done:
		return reply, nil
	case <-ctx.Done():
	}
	select {
	case reply := <-done:
		return reply, nil
	case <-time.After(time.Second): // a system call on a file server that hangs does not end with its context
		return failure(context.Cause(ctx), true), nil
	}
}

// CopyOrigin implements api.UploadServiceServer.
func (s *Service) CopyOrigin(ctx context.Context, r *api.CopyOriginRequest) (*api.CopyOriginReply, error) {
	return &api.CopyOriginReply{}, s.cfg.Tree.CopyUp(ctx, r.GetFile())
}

func (s *Service) start(ctx context.Context, a *attempt) (<-chan *api.UploadReply, error) {
	if s.running.Add(1) > maxAttempts {
		s.running.Add(-1)
		return nil, errs.Errorf(errs.Busy, "the worker has %d uploads that do not end", maxAttempts).WithHint("check the file servers that it writes to")
	}
	done := make(chan *api.UploadReply, 1)
	if !s.attempts.Start(func() {
		defer s.running.Add(-1)
		done <- a.run(ctx)
	}) {
		return nil, sender.ErrStopping
	}
	return done, nil
}

func validate(r *api.UploadRequest) error {
	_, err := ufs.Draft{ID: r.GetId()}.TempName()
	if size := r.GetVersion().GetSize(); err == nil && (r.GetOver() == nil || size < 0 || size > max(block.MaxWritten, r.GetSource().GetSize())) {
		err = errs.Errorf(errs.Invalid, "the upload names no key, or a file of %d bytes", size)
	}
	return err
}

func failure(err error, unconfirmed bool) *api.UploadReply {
	text := []byte(err.Error())
	return &api.UploadReply{Failure: text[:min(len(text), maxFailure)], Kind: uint32(errs.KindOf(err)), Unconfirmed: unconfirmed}
}
