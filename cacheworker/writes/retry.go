package writes

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"millrace/api"
	"millrace/cacheworker/internal/sender"
	"millrace/internal/errs"
	"millrace/internal/wait"
)

// Shells ignore the result of a close, so a file whose commit has failed for a passing cause is stored by the worker
// itself. It does what `millrace recovery store` does, and so replaces nothing that was written since.

const (
	// retryPause is the time between two lookups in an under-store that files wait for, and bounds one.
	retryPause = 3 * time.Second
	// The pauses after an attempt that the under-store has not answered, and after one that it has refused.
	failurePause = 15 * time.Second
	refusalPause = 5 * time.Minute
)

// isRetried reports whether a draft that has failed is one that the worker tries again. Nobody would hold a lock
// file that it made later.
func (d *draft) isRetried(n note, committed bool) bool {
	return !n.Retry.IsZero() || committed && d.revived == nil && !n.request().GetCommit().GetExclusive()
}

// afterFailure returns the note of a draft whose commit has failed. It says when that is repeated, unless it would fail again.
func (n note) afterFailure(failure error) note {
	switch kind := errs.KindOf(failure); {
	case errors.Is(failure, errClosed): // its mount may be about to bring a later version
		n.Retry = time.Now().Add(retryPause)
	case sender.Transient(failure) && n.Retry.IsZero():
		n.Retry = time.Now()
	case sender.Transient(failure):
		n.Retry = time.Now().Add(failurePause)
	case kind == errs.Permission || kind == errs.NoSpace: // as when keys have expired
		n.Retry = time.Now().Add(refusalPause)
	default:
		n.Retry, n.Since = time.Time{}, time.Now() // its day begins
	}
	return n
}

func (n note) keptFor() string {
	if n.Retry.IsZero() {
		return "for a day"
	}
	return "until the under-store takes it"
}

// retryKept stores the kept files that are due, the oldest first, until ctx ends.
func (s *Service) retryKept(ctx context.Context) {
	for wait.For(ctx, retryPause) == nil {
		away := map[uint64]bool{}
		blocked := map[string]bool{} // the paths of files that are not stored, which later appends must follow
		for _, k := range s.recovery.toRetry() {
			mount, path := k.note.Mount, string(k.r.GetPath())
			to, err := s.host.Target(mount, path)
			due := err == nil && !away[mount] && !blocked[path] && !time.Now().Before(k.note.Retry)
			away[mount] = away[mount] || due && !s.answers(ctx, to)
			blocked[path] = !due || away[mount] || !s.storeKept(ctx, to, k)
		}
	}
}

// waiting returns the files that the worker tries to store, the newest first.
func (v *recovery) waiting() (all []*kept) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, k := range v.files {
		if !k.expires() && !k.taken {
			all = append(all, k)
		}
	}
	slices.SortFunc(all, func(a, b *kept) int { return b.note.Since.Compare(a.note.Since) })
	return all
}

// toRetry returns the files that are to be stored, the oldest first. It gives up those that a later one would replace.
func (v *recovery) toRetry() (all []*kept) {
	replaced := make(map[string]bool)
	for _, k := range v.waiting() {
		if path := string(k.r.GetPath()); replaced[path] {
			v.supersede(k)
		} else {
			all, replaced[path] = append(all, k), replacesAll(k.r)
		}
	}
	slices.Reverse(all)
	return all
}

// replacesAll reports whether the file of a commit is to replace whatever its path has.
func replacesAll(r *api.DraftRequest) bool {
	return r.GetBaseLength() == 0 && !r.GetCommit().GetStrict()
}

// stored gives up the files that a commit has made obsolete. Their conditions would not stop an append, nor a file whose
// base has the same bytes as the new version.
func (v *recovery) stored(r *api.DraftRequest) {
	if !replacesAll(r) {
		return
	}
	for _, k := range v.waiting() {
		if bytes.Equal(k.r.GetPath(), r.GetPath()) {
			v.supersede(k)
		}
	}
}

// supersede ends the attempts to store a file, also those of later runs. Its day begins.
func (v *recovery) supersede(k *kept) {
	k, err := v.find(&api.DraftRequest{RecoveryId: k.id, Path: k.r.GetPath()}, true)
	if err != nil {
		return // a user stores or discards it
	}
	n := k.note
	n.Retry, n.Since, n.Reason = time.Time{}, time.Now(), "a later version has replaced it"
	if err := k.file.Keep(n.bytes()); err != nil {
		v.log.Error("the next start of this worker may store an outdated file", "command", "millrace recovery discard "+k.id, "err", err)
	}
	v.add(newKept(k.file, n))
}

// answers reports whether the under-store of a file is reachable. A commit would keep the file from its user meanwhile.
func (s *Service) answers(ctx context.Context, to Target) bool {
	ctx, cancel := context.WithTimeout(ctx, retryPause)
	defer cancel()
	err := s.withStore(ctx, to.Mount.GetId(), func(s store) error {
		_, _, err := s.Current(ctx, to.Path)
		return err
	})
	return ctx.Err() == nil && !sender.Transient(err)
}

// storeKept reports whether it has stored a file.
func (s *Service) storeKept(ctx context.Context, to Target, k *kept) bool {
	for id := rand.Text(); ctx.Err() == nil; {
		o := s.commit(ctx, request{&api.DraftRequest{
			Op: api.DraftOp_DRAFT_OP_COMMIT, Id: id, Path: k.r.GetPath(), RecoveryId: k.id,
			Commit: &api.DraftCommit{Strict: true, UntilMs: time.Now().Add(time.Minute).UnixMilli()},
		}, to}, nil)
		if o.entry != nil {
			s.log.InfoContext(ctx, "a file of the recovery directory is stored", "path", string(k.r.GetPath()), "id", k.id)
		}
		if !errors.Is(o.err, errPending) {
			return o.entry != nil
		}
	}
	return false
}
