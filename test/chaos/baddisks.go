package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"millrace/client"
	"millrace/test/harness"
	"millrace/test/trial"
)

// handOver bounds the time for which a master with a bad disk leads.
const handOver = 15 * time.Second

// hangLeadersDisk lets the leader's disk hang until another master leads, and some more.
func (w *world) hangLeadersDisk(ctx context.Context, rng *rand.Rand) error {
	p, err := w.leader(ctx)
	if err != nil {
		return err
	}
	w.log.HappenTo(p.Name, "the disk of the leader hangs")
	if err := w.images[p.Name].Hang(ctx); err != nil {
		return err
	}
	if err := errors.Join(w.awaitHandOver(ctx, rng, p), w.images[p.Name].Resume()); err != nil {
		return err
	}
	return w.ready(ctx, p)
}

// fillLeadersDisk is hangLeadersDisk for a disk that is full.
func (w *world) fillLeadersDisk(ctx context.Context, rng *rand.Rand) error {
	p, err := w.leader(ctx)
	if err != nil {
		return err
	}
	w.log.HappenTo(p.Name, "the disk of the leader is full")
	free, err := w.images[p.Name].Fill()
	if err != nil {
		return err
	}
	if err := errors.Join(w.awaitHandOver(ctx, rng, p), free()); err != nil {
		return err
	}
	return w.ready(ctx, p)
}

// awaitHandOver waits until another master leads and names the disk of p, and then for a while.
func (w *world) awaitHandOver(ctx context.Context, rng *rand.Rand, p *harness.Process) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	began, others := time.Now(), w.cluster.Followers(p)
	err := harness.Until(ctx, func() error {
		if !slices.ContainsFunc(others, func(m *harness.Process) bool { n, _ := m.Metric(ctx, "millrace_master_leader"); return n == 1 }) {
			return errors.New("no other master leads")
		}
		return nil
	})
	took := time.Since(began).Round(time.Millisecond)
	if err != nil || took > handOver {
		return errors.Join(err, fmt.Errorf("%s has led with a bad disk for %v", p.Name, took))
	}
	w.log.Say("another master leads after %v", took)
	if err := w.awaitStatus(ctx, "the master's disk", func(st *client.Status) bool { return st.MasterDisks[p.Name] != "" }); err != nil {
		return err
	}
	trial.Sleep(ctx, trial.Between(rng, 0, 5*time.Second))
	return nil
}

// hangWorkersDisk lets the disk with a worker's segments and its cache hang, until its copies are made elsewhere.
func (w *world) hangWorkersDisk(ctx context.Context, rng *rand.Rand) error {
	p := w.cluster.Workers()[rng.IntN(workers)]
	w.log.HappenTo(p.Name, "a worker's disk hangs")
	if err := w.images[p.Name].Hang(ctx); err != nil {
		return err
	}
	if err := errors.Join(w.awaitReplaced(ctx, p, "hangs"), w.images[p.Name].Resume()); err != nil {
		return err
	}
	return w.ready(ctx, p)
}

// killWorkersDisk is hangWorkersDisk for a disk that answers EIO. It comes back with a restart of the host.
func (w *world) killWorkersDisk(ctx context.Context, rng *rand.Rand) error {
	p := w.cluster.Workers()[rng.IntN(workers)]
	w.log.HappenTo(p.Name, "a worker's disk dies")
	if err := w.images[p.Name].Cut(); err != nil {
		return err
	}
	if err := w.awaitReplaced(ctx, p, "fails"); err != nil {
		return err
	}
	return w.cutPowerOf(ctx, rng, p)
}

// awaitReplaced waits until the status names the disk of a worker, and no copy is missing without it.
func (w *world) awaitReplaced(ctx context.Context, p *harness.Process, fault string) error {
	if err := w.awaitDurable(ctx, p, "the disk", func(d *client.DurableStatus) bool { return strings.Contains(d.Error, fault) }); err != nil {
		return err
	}
	return w.repaired(ctx)
}
