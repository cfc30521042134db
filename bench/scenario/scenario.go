// Package scenario has the rows that need more of a system than its files: they kill workers, call
// the SDK, or start further servers. Each function returns one row, with its systems and targets.
//
// Invariant: whatever a scenario starts ends with its turn.
package scenario

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/bench/rig"
	"millrace/bench/system"
	"millrace/bench/work"
	"millrace/client"
	"millrace/internal/wait"
	"millrace/ufs"
)

const (
	dirFiles    = 1000 // in each directory of a large tree
	stopTimeout = time.Minute
	// phaseTimeout bounds a wait for the cluster, such as for a restart or a repair.
	phaseTimeout = 15 * time.Minute
)

// only returns the systems of a row that has one layout.
func only(name string, l system.Layout) []system.System { return []system.System{l.Named(name)} }

// lasting returns a meanwhile for repeatDuring that just takes its time.
func lasting(d time.Duration) func(context.Context) error {
	return func(ctx context.Context) error { return wait.For(ctx, d) }
}

// repeatDuring measures callers that repeat a step, of the amount each, for as long as meanwhile runs.
func repeatDuring(ctx context.Context, t *work.Turn, each work.Amount, callers int, step func(ctx context.Context, caller int) error, meanwhile func(context.Context) error) error {
	return t.Time(ctx, func() (work.Amount, error) {
		var steps atomic.Int64
		var done atomic.Bool
		g, ctx := errgroup.WithContext(ctx)
		for caller := range callers {
			g.Go(func() error {
				for {
					steps.Add(1)
					if err := step(ctx, caller); err != nil || done.Load() {
						return err
					}
				}
			})
		}
		g.Go(func() error {
			defer done.Store(true)
			return meanwhile(ctx)
		})
		err := g.Wait()
		return work.Amount{N: each.N * float64(steps.Load()), Unit: each.Unit}, err
	})
}

// bindNative binds a native under-store with three copies, and writes objects to it.
func bindNative(ctx context.Context, c *client.Client, at string, objects ...rig.Object) error {
	_, err := c.AddUFS(ctx, at, ufs.NativeURI, map[string]string{ufs.OptionCopies: "3"})
	for i := 0; i < len(objects) && err == nil; i++ {
		err = writeFile(ctx, c, path.Join(at, objects[i].Key), objects[i].Reader())
	}
	return err
}

func writeFile(ctx context.Context, c *client.Client, name string, content io.Reader) error {
	w, err := c.Create(ctx, name)
	if err != nil {
		return err
	}
	_, err = io.Copy(w, content)
	return errors.Join(err, w.Close())
}

// awaitNative waits until the leader's figures of a native under-store satisfy a condition.
func awaitNative(ctx context.Context, c *client.Client, at string, holds func(client.NativeUFS) bool) error {
	const poll = 100 * time.Millisecond // it is part of a measured time
	ctx, cancel := context.WithTimeout(ctx, phaseTimeout)
	defer cancel()
	for {
		st, err := c.Status(ctx)
		if err == nil && st.Native != nil && slices.ContainsFunc(st.Native.UFS, func(u client.NativeUFS) bool { return u.Path == at && holds(u) }) {
			return nil
		}
		if timeout := wait.For(ctx, poll); timeout != nil {
			return fmt.Errorf("wait for the copies of %s: %w", at, errors.Join(timeout, err))
		}
	}
}
