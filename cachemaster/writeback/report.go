package writeback

import (
	"context"
	"fmt"
	"iter"
	"strings"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/ufs"
)

// pendingAt yields the pending keys at and below a path that follow one, each with its name.
func pendingAt(t *tree.Tx, volume uint64, path, after string) iter.Seq2[string, *tree.Key] {
	return func(yield func(string, *tree.Key) bool) {
		if k := t.Key(volume, path); path > after && k.IsPending() && !yield(path, k) {
			return
		}
		prefix, from := ufs.Join(path, ""), ""
		if rest, within := strings.CutPrefix(after, prefix); within {
			from = rest + "\x00"
		}
		for k := range t.Pending(volume, prefix, from) {
			if !yield(k.Name, k) {
				return
			}
		}
	}
}

func isWithin(p, dir string) bool { return dir == "" || p == dir || strings.HasPrefix(p, dir+"/") }

// conflictsAt yields the conflicts that have either name at or below a path, from one on.
func conflictsAt(t *tree.Tx, m fsm.Mount, path, from string) iter.Seq[tree.Conflict] {
	return func(yield func(tree.Conflict) bool) {
		for c := range t.Conflicts(m.ID, from) {
			if (isWithin(c.Path, path) || isWithin(c.SavedAs, path)) && !yield(c) {
				return
			}
		}
	}
}

func absolute(m fsm.Mount, p string) []byte { return []byte(namespace.Absolute(string(m.Path), p)) }

func describeConflict(t *tree.Tx, m fsm.Mount, c tree.Conflict) *api.PendingKey {
	return &api.PendingKey{
		Path: absolute(m, c.Path), SavedAs: absolute(m, c.SavedAs), Size: t.At(m.ID, c.SavedAs).GetSize(), SinceMs: at(c.TimeNs).UnixMilli(),
		State: api.PendingKey_STATE_CONFLICT, Reason: []byte("somebody else has written it too"),
	}
}

func (v *volume) describe(r *round, m fsm.Mount, k *tree.Key) *api.PendingKey {
	n := r.Target(k)
	p := &api.PendingKey{
		Path: absolute(m, k.Path()), Dir: k.IsDir(), Delete: !n.Exists(), Size: n.GetSize(),
		SinceMs: at(k.GetPending().GetSinceNs()).UnixMilli(), State: api.PendingKey_STATE_WAITING,
	}
	switch refused := r.heldBy(k); {
	case k.In(tree.Refused) && refused != nil:
		p.State = api.PendingKey_STATE_REFUSED
		p.Reason = fmt.Appendf(nil, "%s; its next attempt waits for %s, which was refused", k.GetRefusal(), absolute(m, refused.Path()))
	case k.In(tree.Refused):
		p.State, p.Reason = api.PendingKey_STATE_REFUSED, k.GetRefusal()
	case refused != nil:
		p.State, p.Reason = api.PendingKey_STATE_HELD, []byte("it waits for "+string(absolute(m, refused.Path()))+", which was refused")
	case v.isRunning(k.Name):
		p.State = api.PendingKey_STATE_UPLOADING
	case k.In(tree.Open):
		p.State = api.PendingKey_STATE_OPEN
	default:
		p.Reason = []byte(v.lastCause())
	}
	return p
}

func (v *volume) lastCause() string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.cause
}

func (v *volume) tellOfConflict(ctx context.Context, a *attempt) {
	var saved bool
	_ = v.Trees.Read(func(t *tree.Tx) error { // damage stops the master
		saved = t.Key(v.id, a.picked.Name).GetEvicted() && a.end.GetState().GetVersion() != a.picked.GetStored().GetVersion()
		return nil
	})
	if saved {
		v.Stores.Changed(a.mount, []string{ufs.ConflictsDir})
		v.Log.WarnContext(ctx, "somebody else has written a file too; theirs stays, and ours moves aside", "path", a.path(), "to", ufs.ConflictsDir)
	}
}

// Cursors of List begin with one of these. The conflicts come first.
const (
	amongConflicts = "c"
	amongKeys      = "k"
)

// List returns the page of what is pending at and below a path that follows a cursor, and the next
// cursor; "" after the last page.
func (u *Uploader) List(m fsm.Mount, path, cursor string) (page []*api.PendingKey, next string, _ error) {
	v, err := u.volume(m.ID)
	if err != nil {
		return nil, "", err
	}
	err = u.Trees.Read(func(t *tree.Tx) error {
		after, inKeys := strings.CutPrefix(cursor, amongKeys)
		if !inKeys {
			for c := range conflictsAt(t, m, path, strings.TrimPrefix(cursor, amongConflicts)) {
				if page = append(page, describeConflict(t, m, c)); len(page) == pageKeys {
					next = amongConflicts + c.SavedAs + "\x00"
					return nil
				}
			}
			after = ""
		}
		r := newRound(t, m.ID)
		for name, k := range pendingAt(t, m.ID, path, after) {
			if page = append(page, v.describe(r, m, k)); len(page) >= pageKeys {
				next = amongKeys + name
				break
			}
		}
		return nil
	})
	return page, next, err
}

// Discard forgets conflicts at and below a path, and gives up changes that were refused, or all. It
// returns those of one page; none when it can do no more.
func (u *Uploader) Discard(ctx context.Context, m fsm.Mount, path string, all bool) (given []*api.PendingKey, _ error) {
	v, err := u.volume(m.ID)
	if err != nil {
		return nil, err
	}
	var keys []*tree.Key
	err = u.Trees.Read(func(t *tree.Tx) error {
		keys, given = v.toDiscard(t, m, path, all)
		return nil
	})
	if err != nil || len(keys) == 0 {
		return nil, err
	}
	steps := stepsOf(api.TreeKeyStep_KIND_DISCARD, keys)
	for i, step := range steps {
		if given[i].GetState() == api.PendingKey_STATE_CONFLICT {
			step.Kind = api.TreeKeyStep_KIND_FORGET
		}
	}
	_, err = v.step(ctx, steps...)
	return given, err
}

// toDiscard returns some keys that can be discarded now, each with its description.
func (v *volume) toDiscard(t *tree.Tx, m fsm.Mount, path string, all bool) (keys []*tree.Key, described []*api.PendingKey) {
	for c := range conflictsAt(t, m, path, "") {
		if keys, described = append(keys, t.Key(m.ID, c.SavedAs)), append(described, describeConflict(t, m, c)); len(keys) == pageKeys {
			break
		}
	}
	r, candidates := newRound(t, m.ID), t.RefusedBelow(m.ID, path)
	if all {
		candidates = t.Pending(m.ID, path, "")
	}
	for k := range candidates {
		if len(keys) == pageKeys {
			break
		} else if isWithin(k.Name, path) && t.MayDiscard(k) && !t.BacksPendingLink(k) {
			keys, described = append(keys, k), append(described, v.describe(r, m, k))
		}
	}
	return keys, described
}

// Backlog returns what waits in an under-store with write-back; nil if this master does not lead.
func (u *Uploader) Backlog(m fsm.Mount) *api.Backlog {
	v, err := u.volume(m.ID)
	if err != nil {
		return nil
	}
	b := &api.Backlog{UploadedKeys: v.uploadedKeys.Load(), UploadedBytes: v.uploadedBytes.Load(), FailedAttempts: v.failedAttempts.Load()}
	b.LimitBytes, _ = ufs.ParsePendingLimit(m.Options) // it was checked when it was set
	_ = u.Trees.Read(func(t *tree.Tx) error {          // damage stops the master
		volume := t.Volume(m.ID)
		b.Keys, b.Bytes, b.Refused, b.Conflicts = volume.GetPendingKeys(), volume.GetPendingBytes(), volume.GetRefusedKeys(), volume.GetConflicts()
		if b.Bytes += volume.GetRounds().GetPinnedBytes(); volume.GetSuspended() {
			b.Cause = causeSuspended
		}
		for _, q := range []tree.Queue{tree.Uploads, tree.Replacements, tree.Markers, tree.Barriers, tree.Refused} {
			for k := range t.Queued(m.ID, q, "") {
				if since := at(k.GetPending().GetSinceNs()).UnixMilli(); b.GetOldestMs() == 0 || since < b.GetOldestMs() {
					b.OldestMs = since
				}
				break
			}
		}
		return nil
	})
	if b.GetKeys() > b.GetRefused() && b.GetCause() == "" {
		b.Cause = v.lastCause()
	}
	if failure := v.indexing.failure.Load(); failure != nil && b.GetCause() == "" {
		b.Cause = *failure
	}
	return b
}
