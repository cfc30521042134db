package writeback

import (
	"context"
	"slices"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/tree"
)

const causeSuspended = "the masters were restored or recovered, so what is pending may be outdated: " +
	"check `millrace pending`, and continue with `millrace flush --resume`"

// Pause returns when no attempt is under way at or below some paths. Until resume is called, none
// begins there, and no check counts.
func (u *Uploader) Pause(ctx context.Context, m fsm.Mount, paths ...string) (resume func(), _ error) {
	v, err := u.volume(m.ID)
	if err != nil {
		return nil, err
	}
	v.mu.Lock()
	v.paused = append(v.paused, paths...)
	v.mu.Unlock()
	resume = func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		for _, p := range paths {
			i := slices.Index(v.paused, p)
			v.paused = slices.Delete(v.paused, i, i+1)
		}
		await.Poke(v.wake)
	}
	for ended := v.ended.Next(); v.runsWherePaused(); ended = v.ended.Next() {
		select {
		case <-ended:
		case <-ctx.Done():
			resume()
			return nil, ctx.Err()
		}
	}
	return resume, nil
}

// isPaused needs the lock held.
func (v *volume) isPaused(name string) bool {
	return slices.ContainsFunc(v.paused, func(p string) bool { return isWithin(name, p) })
}

func (v *volume) runsWherePaused() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	for name := range v.attempts {
		if v.isPaused(name) {
			return true
		}
	}
	return false
}

// Resume ends the suspension that follows a restore or a recovery of the masters.
func (u *Uploader) Resume(ctx context.Context, m fsm.Mount) error {
	if err := u.Trees.Read(func(t *tree.Tx) error { return u.CheckCompared(t, m) }); err != nil {
		return err
	}
	_, err := u.Trees.Apply(ctx, m.ID, &api.TreeOp{Change: &api.TreeOp_KeySteps{KeySteps: &api.TreeKeySteps{Resume: true}}})
	return err
}
