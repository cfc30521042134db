package rpc

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/authz"
	"millrace/cachemaster/internal/backup"
	"millrace/cachemaster/internal/group"
	"millrace/cachemaster/internal/native"
	"millrace/cachemaster/internal/replica"
	"millrace/cachemaster/jobfiles"
	"millrace/internal/errs"
	"millrace/internal/rpcerr"
)

const (
	// maxBackups bounds the backups under way: each has a copy of the state, without the trees, in memory.
	maxBackups = 2
	// backupChunk bounds the data of one message, in bytes.
	backupChunk = 256 << 10
)

type backupStream = grpc.ServerStreamingServer[api.BackupReply]

// groupService adds backups to group.Service.
type groupService struct {
	*group.Service

	raft    *replica.Replica
	store   *fsm.Store
	files   *jobfiles.Store
	native  *native.Service
	now     func() time.Time
	running *semaphore.Weighted // backups
}

// Backup implements api.GroupServiceServer.
func (s *groupService) Backup(_ *api.BackupRequest, stream backupStream) error {
	ctx := stream.Context()
	if err := s.raft.Confirm(ctx); err != nil {
		return err
	}
	if !s.running.TryAcquire(1) {
		return errs.E(errs.Busy, "", "", fmt.Errorf("%d backups are under way, which is the bound", maxBackups)).WithHint("wait for them")
	}
	defer s.running.Release(1)
	if err := mayBackUp(ctx, s.raft.State()); err != nil {
		return err
	}
	if err := s.native.NoteBackup(ctx); err != nil {
		return err
	}
	var noting sync.WaitGroup
	defer noting.Wait()
	return s.store.ExportInParts(func(st *fsm.State, tables []fsm.Table, trees iter.Seq[fsm.Table]) error {
		noting.Go(func() { _ = s.native.NoteBackup(ctx) }) // for the few replicas that were made since the first note
		return s.sendBackup(ctx, stream, st, tables, trees)
	})
}

func (s *groupService) sendBackup(ctx context.Context, stream backupStream, st *fsm.State, tables []fsm.Table, trees iter.Seq[fsm.Table]) (err error) {
	if err := mayBackUp(ctx, st); err != nil {
		return err
	}
	end := &api.BackupEnd{ClusterId: st.ClusterID, AppliedIndex: st.Index}
	w := bufio.NewWriterSize(backupSender{stream}, backupChunk)
	end.Sha256, err = backup.Write(w, func(e *json.Encoder) (err error) {
		if err = e.Encode(backup.Head{Taken: s.now(), Tables: tables}); err == nil {
			end.LostJobFiles, err = s.backUpJobFiles(ctx, st, e)
		}
		for part := range trees {
			if err = cmp.Or(err, e.Encode(backup.Item{Trees: &part})); err != nil {
				break
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	return stream.Send(&api.BackupReply{End: end})
}

// mayBackUp keeps the secrets of S3 keys from an anonymous caller: they outlast the time in
// which a cluster is open.
func mayBackUp(ctx context.Context, st *fsm.State) error {
	if !authz.CallerOf(ctx).Anonymous {
		return nil
	}
	for _, t := range st.Access.Tokens {
		if t.S3Secret != "" {
			return errs.E(errs.Permission, "", "", errors.New("the backup would hold secrets of S3 keys, and the caller has no certificate or token")).
				WithHint("with security on, put an administrator's certificate or token into security.dir")
		}
	}
	return nil
}

// backUpJobFiles encodes the files that a state needs, and counts those that are lost. These
// must not stand in the way of every further backup, and neither must names of failures that
// only a master which is away could have.
func (s *groupService) backUpJobFiles(ctx context.Context, st *fsm.State, e *json.Encoder) (lost uint32, _ error) {
	for name := range s.files.Needed(st) {
		content, err := s.files.Get(ctx, name)
		switch {
		case err == nil:
			if err := e.Encode(backup.Item{Name: name, Content: content}); err != nil {
				return 0, err
			}
		case !slices.Contains(slices.Collect(s.files.Needed(s.raft.State())), name):
			return 0, errs.E(errs.Unavailable, "read", name, errors.New("its job went on meanwhile")) // the client begins again
		case errs.KindOf(err) == errs.NotFound || !jobfiles.IsList(name):
			lost++
		default:
			return 0, &rpcerr.Outside{Err: err}
		}
	}
	return lost, nil
}

// backupSender sends what is written to it.
type backupSender struct{ stream backupStream }

// Write implements io.Writer.
func (s backupSender) Write(p []byte) (n int, _ error) {
	for chunk := range slices.Chunk(p, backupChunk) {
		if err := s.stream.Send(&api.BackupReply{Data: bytes.Clone(chunk)}); err != nil {
			return n, err
		}
		n += len(chunk)
	}
	return n, nil
}
