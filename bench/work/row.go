// Package work has the workloads that any file system can run, and the loop that runs them: the
// systems of a Row take turns, each time newly started, and another one begins in each run.
//
// Invariants:
//   - Preparation and verification are not timed.
//   - The samples of a turn count only if all of it succeeded, with the verification.
package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"millrace/bench/score"
	"millrace/bench/system"
)

// turnTimeout bounds one turn, with its start and its preparation.
const turnTimeout = 2 * time.Hour

// Workload is a step of a turn. It may prepare, measure or verify.
type Workload func(ctx context.Context, t *Turn) error

// Row is a workload, where it runs, who runs it, and what they should reach.
type Row struct {
	system.Needs

	Name    string
	Systems []system.System
	Work    Workload
	Targets []score.Target

	DropCaches bool // the kernel's, before each measurement
	Once       bool // the set-up is expensive, so the workload does all runs in one turn
	Fixed      bool // no other systems can run it
	Optional   bool // it runs only if it is named
	// Fetch, unless nil, downloads what it needs. The row itself runs without a network.
	Fetch func(context.Context) error
}

// Download calls Fetch, and builds the releases among the systems.
func (row Row) Download(ctx context.Context) error {
	for _, s := range row.Systems {
		if s.Release == "" {
			continue
		}
		if _, err := s.Release.Binary(ctx); err != nil {
			return err
		}
	}
	if row.Fetch == nil {
		return nil
	}
	return row.Fetch(ctx)
}

// Runner runs rows.
type Runner struct {
	system.Machine

	Builds   []string // of Millrace
	Runs     int
	Profiles string // a directory for CPU profiles; empty: none
	Progress io.Writer
}

// contender is a system in one build.
type contender struct {
	system.System

	binary string
	key    score.Key
}

// Run adds the row's samples to the results. The failure of a peer is only recorded there.
func (r *Runner) Run(ctx context.Context, row Row, results *score.Results) (err error) {
	var site *system.Site
	closeSite := func() error {
		if site == nil {
			return nil
		}
		return site.Close()
	}
	defer func() { err = errors.Join(err, closeSite()) }()
	all, sums := r.contenders(row, results), checksums{}
	for run := 0; run == 0 || run < r.Runs && !row.Once; run++ {
		for i := range all {
			if site == nil || row.Writes > 0 {
				if err := closeSite(); err != nil {
					return err
				}
				if site, err = system.Open(ctx, r.Machine, row.Needs); err != nil {
					return fmt.Errorf("%s: %w", row.Name, err)
				}
			}
			c := all[(i+run)%len(all)]
			t := &Turn{runner: r, key: c.key, run: run, dropCaches: row.DropCaches, sums: sums, random: rand.New(rand.NewPCG(uint64(run), 0))}
			err := t.take(ctx, site, c, row.Work, results)
			if err == nil {
				continue
			}
			err = fmt.Errorf("%s, %s: %w", row.Name, c.key.Who(), cmp.Or(context.Cause(ctx), err))
			if ctx.Err() != nil || c.Kind != score.Peer {
				return err
			}
			results.Omit(err.Error())
		}
	}
	return nil
}

func (r *Runner) contenders(row Row, results *score.Results) (all []contender) {
	for _, s := range row.Systems {
		key := score.Key{Row: row.Name, System: s.Name}
		switch err := s.Missing(); {
		case err != nil:
			results.Omit(err.Error())
		case s.Kind != score.Ours || len(r.Builds) == 1:
			all = append(all, contender{s, r.Builds[0], key})
		default:
			for _, key.Build = range r.Builds {
				all = append(all, contender{s, key.Build, key})
			}
		}
	}
	return all
}

// Steps does one workload after the other.
func Steps(steps ...Workload) Workload {
	return func(ctx context.Context, t *Turn) error {
		for _, step := range steps {
			if err := step(ctx, t); err != nil {
				return err
			}
		}
		return nil
	}
}

// Phase names the measurement of a workload, in a row that has several.
func Phase(name string, w Workload) Workload {
	return func(ctx context.Context, t *Turn) error { return w(ctx, t.Phase(name)) }
}

// Untimed makes a preparation of a workload.
func Untimed(w Workload) Workload {
	return func(ctx context.Context, t *Turn) error {
		untimed := *t
		untimed.untimed = true
		return w(ctx, &untimed)
	}
}

// ShorterForPeers lets peers do another workload, where they would wait for the bucket at each step.
func ShorterForPeers(full, short Workload) Workload {
	return func(ctx context.Context, t *Turn) error {
		if t.Kind == score.Peer {
			return short(ctx, t)
		}
		return full(ctx, t)
	}
}
