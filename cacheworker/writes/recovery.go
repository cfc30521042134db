package writes

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/durable"
	"millrace/internal/errs"
)

const (
	// recoveryLife is how long a file is kept that could not be stored, unless it is tried again.
	recoveryLife = 24 * time.Hour
	// maxKept bounds those files, each of which holds two descriptors.
	maxKept = 4096
)

// kept is a draft that could not be stored.
type kept struct {
	id   string
	file *durable.Draft
	note note
	r    *api.DraftRequest // the last one of its writer

	taken bool // a commit has the file; guarded by recovery.mu
}

func newKept(file *durable.Draft, n note) *kept {
	return &kept{id: file.State().ID, file: file, note: n, r: n.request()}
}

// expires is false while the worker tries to store the file.
func (k *kept) expires() bool { return k.note.Retry.IsZero() }

// appends reports whether the writer has only appended to the file.
func (k *kept) appends() bool {
	return k.r.GetAppend() && (&content{file: k.file, size: k.file.State().Size}).appends(k.r.GetBaseLength())
}

// extent returns what is shown of the file: of an append, the appended bytes.
func (k *kept) extent() block.Extent {
	var from int64
	if k.appends() {
		from = k.r.GetBaseLength()
	}
	return block.Extent{Offset: from, Length: k.file.State().Size - from}
}

// recovery is the files of the recovery directory. It is safe for concurrent use.
type recovery struct {
	log  *slog.Logger
	lost atomic.Int64 // files that were neither stored nor discarded by a user

	mu      sync.Mutex
	files   map[string]*kept
	dropped []*kept // whose uploads are yet to be aborted
}

// add enters a file, also in place of itself.
func (v *recovery) add(k *kept) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.files[k.id] = k
}

// forget is for a file that was taken, and is gone.
func (v *recovery) forget(id string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.files, id)
}

// find returns the file that a request names, and sets taken if take says so. The request's
// path must be the file's, since it is that which its sender has the right to write.
func (v *recovery) find(r *api.DraftRequest, take bool) (*kept, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	k := v.files[r.GetRecoveryId()]
	switch {
	case k == nil || !bytes.Equal(k.r.GetPath(), r.GetPath()):
		return nil, errs.E(errs.NotFound, "", "", errors.New("the recovery directory has no such file"))
	case k.taken:
		return nil, errs.E(errs.Busy, "", "", errors.New("the file is being stored"))
	}
	k.taken = take
	return k, nil
}

// all returns the files in the order of their IDs.
func (v *recovery) all() []*kept {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.SortedFunc(maps.Values(v.files), func(a, b *kept) int { return cmp.Compare(a.id, b.id) })
}

// usage returns the number of files, and the space that they take.
func (v *recovery) usage() (files, space int64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, k := range v.files {
		space += k.file.Room()
	}
	return int64(len(v.files)), space
}

// discard removes a file that was taken.
func (v *recovery) discard(k *kept) error {
	v.mu.Lock()
	delete(v.files, k.id)
	v.dropped = append(v.dropped, k)
	v.mu.Unlock()
	return k.file.Remove()
}

// loseOldest removes the oldest file if it was kept before a time, and reports whether it did.
func (v *recovery) loseOldest(before time.Time, why string) bool {
	var oldest *kept
	v.mu.Lock()
	for _, k := range v.files {
		if !k.taken && k.expires() && !k.note.Since.After(before) {
			oldest, before = k, k.note.Since
		}
	}
	if oldest != nil {
		oldest.taken = true
	}
	v.mu.Unlock()
	if oldest == nil {
		return false
	}
	v.lost.Add(1)
	v.log.Error("a file that was never stored is removed from the recovery directory",
		"path", string(oldest.r.GetPath()), "id", oldest.id, "because", why, "err", v.discard(oldest))
	return true
}

// evict removes the oldest file if all together take more than most, and reports whether it did.
func (v *recovery) evict(most int64) bool {
	_, space := v.usage()
	return space > most && v.loseOldest(time.Now(), "new files need the space; raise worker.drafts_capacity")
}

// expire removes the files that are too old, and returns all that were removed since its last call.
func (v *recovery) expire() (dropped []*kept) {
	for more := true; more; {
		more = v.loseOldest(time.Now().Add(-recoveryLife), "it is a day old")
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	dropped, v.dropped = v.dropped, nil
	return dropped
}

// close leaves the files to the next run.
func (v *recovery) close() {
	for _, k := range v.all() {
		if k.taken { // by a draft, which closes it
			continue
		}
		if !k.expires() {
			v.log.Warn("a file is not stored yet; the next start of this worker tries again", "path", string(k.r.GetPath()), "id", k.id)
		}
		if err := k.file.Close(); err != nil {
			v.log.Warn("closing a file of the recovery directory", "id", k.id, "err", err)
		}
	}
}

// recover takes in a file that the last run has kept.
func (s *Service) recover(f *durable.Draft) {
	k := newKept(f, parseNote(f.State().Note))
	s.recovery.add(k)
	s.log.Warn("a file that could not be stored is in the recovery directory", "path", string(k.r.GetPath()), "id", k.id, "reason", k.note.Reason)
}

// tendRecovery removes old files, and the uploads of removed ones, until ctx ends.
func (s *Service) tendRecovery(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		for _, k := range s.recovery.expire() {
			if ctx.Err() == nil && k.note.Upload != "" {
				s.abandon(ctx, k.note.Mount, k.note.upload(k.id))
			}
		}
	}
}

// RecoveryFiles returns how many files are in the recovery directory.
func (s *Service) RecoveryFiles() int64 {
	files, _ := s.recovery.usage()
	return files
}

// ListRecovery answers DRAFT_OP_LIST with the files whose paths its sender may write.
func (s *Service) ListRecovery(in *api.DraftRequest, mayWrite func(path string) bool) *api.DraftReply {
	reply, space := &api.DraftReply{NowMs: time.Now().UnixMilli()}, in.GetLength()
	for _, k := range s.recovery.all() {
		if k.id <= in.GetRecoveryId() || !mayWrite(string(k.r.GetPath())) {
			continue
		}
		const fixed = 256 // bounds the other fields
		dir := s.disk.RecoveryDir()
		if space -= int64(len(k.r.GetPath()) + len(k.note.Reason) + len(dir) + fixed); space < 0 {
			break
		}
		f := &api.RecoveryFile{
			Id: k.id, Path: k.r.GetPath(), Size: k.extent().Length, Append: k.appends(), Dir: []byte(dir),
			SinceMs: k.note.Since.UnixMilli(), Reason: []byte(k.note.Reason),
		}
		if k.expires() {
			f.UntilMs = k.note.Since.Add(recoveryLife).UnixMilli()
		}
		reply.Recovery = append(reply.Recovery, f)
	}
	return reply
}

// onKept reads or discards a file of the recovery directory.
func (s *Service) onKept(ctx context.Context, r request, reply *api.DraftReply) error {
	discard := r.GetOp() == api.DraftOp_DRAFT_OP_DISCARD
	k, err := s.recovery.find(r.DraftRequest, discard)
	switch {
	case err != nil:
		return err
	case discard:
		s.log.InfoContext(ctx, "a file of the recovery directory is discarded", "path", string(r.GetPath()), "id", k.id)
		return s.recovery.discard(k)
	case r.GetOp() != api.DraftOp_DRAFT_OP_READ:
		return errs.E(errs.Invalid, "", "", fmt.Errorf("%v is not for the recovery directory", r.GetOp()))
	}
	whole := k.extent()
	e := block.Extent{Offset: whole.Offset + r.GetOffset(), Length: r.GetLength()}.Intersect(whole)
	reply.Data = make([]byte, e.Length)
	return k.file.Read(reply.GetData(), e.Offset, ReaderFunc(func(p []byte, off int64) error {
		if r.to.Mount == nil {
			return errs.E(errs.Stale, "", "", errors.New("the file is a change of a version in an under-store that is not bound there for writing any more"))
		}
		_, err := s.host.Reader(ctx, request{k.r, r.to}.base(), false).ReadAt(p, off)
		return err
	}))
}
