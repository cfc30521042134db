package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"millrace/test/harness"
	"millrace/test/trial"
)

// fault is one bad thing. It returns when all is repaired.
type fault func(ctx context.Context, rng *rand.Rand) error

// trouble lets one fault happen after the other until ctx ends. What is begun
// is finished, also when the time is over.
func (w *world) trouble(ctx context.Context, rng *rand.Rand, faults []fault) error {
	for ctx.Err() == nil {
		if err := w.troubleOnce(ctx, rng, faults[rng.IntN(len(faults))]); err != nil {
			return err
		}
	}
	return nil
}

// troubleOnce lets a fault happen after a pause, unless ctx ends first.
func (w *world) troubleOnce(ctx context.Context, rng *rand.Rand, f fault) error {
	if !trial.Sleep(ctx, trial.Between(rng, 500*time.Millisecond, 4*time.Second)) {
		return nil
	}
	w.calm.RLock()
	defer w.calm.RUnlock()
	return f(context.WithoutCancel(ctx), rng)
}

// quietly is a fault that happens while nothing else is wrong. Its group is
// about to let it happen.
func (w *world) quietly(f fault) fault {
	return func(ctx context.Context, rng *rand.Rand) error {
		w.calm.RUnlock()
		defer w.calm.RLock()
		w.calm.Lock()
		defer w.calm.Unlock()
		return f(ctx, rng)
	}
}

func (w *world) troubleMasters(ctx context.Context, rng *rand.Rand) error {
	leader := choice{"the leader", func(ctx context.Context, _ *rand.Rand) (*harness.Process, error) { return w.leader(ctx) }}
	random := choice{"a master", func(_ context.Context, rng *rand.Rand) (*harness.Process, error) {
		return w.cluster.Masters()[rng.IntN(masters)], nil
	}}
	faults := []fault{
		w.killLeader, w.killLeader, w.kill(random), w.pause(leader), w.pause(random), w.restart(leader), w.restart(random),
		w.wipeMaster, w.flipState, w.flipLog, w.quietly(w.startOldMasters), w.quietly(w.rotateAddresses),
	}
	if w.net != nil {
		faults = append(faults, w.isolate(leader), w.isolate(random), w.splitWorkers)
	}
	if w.images != nil {
		faults = append(faults, w.cutPower(random), w.quietly(w.cutAllPower), w.hangLeadersDisk, w.fillLeadersDisk)
	}
	if w.traceable {
		faults = append(faults, w.failLeadersDisk)
	}
	return w.trouble(ctx, rng, faults)
}

func (w *world) troubleWorkers(ctx context.Context, rng *rand.Rand) error {
	random := choice{"a worker", func(_ context.Context, rng *rand.Rand) (*harness.Process, error) {
		return w.cluster.Workers()[rng.IntN(workers)], nil
	}}
	faults := []fault{w.kill(random), w.kill(random), w.pause(random), w.restart(random), w.wipeWorker, w.flipReplica, w.startOldWorker, w.quietly(w.cloneWorker)}
	if w.net != nil {
		faults = append(faults, w.isolate(random), w.hide)
		if w.lossy {
			faults = append(faults, w.dropPackets)
		}
	}
	if w.images != nil {
		faults = append(faults, w.cutPower(random), w.forgetToMount, w.hangWorkersDisk, w.killWorkersDisk, w.fillSegmentsDisk, w.loseExtraDisk)
	}
	if w.traceable {
		faults = append(faults, w.failWorkersDisk, w.quietly(w.freeSlowly))
	}
	return w.trouble(ctx, rng, faults)
}

// threatenCopies lets each fault that can cost native data happen once more, and a slow free, so
// that short runs have them too.
func (w *world) threatenCopies(ctx context.Context, rng *rand.Rand) error {
	faults := []fault{w.flipReplica, w.flipState, w.flipLog, w.wipeWorker, w.startOldMasters, w.startOldWorker, w.cloneWorker, w.rotateAddresses}
	if w.images != nil {
		faults = append(faults, w.forgetToMount, w.hangLeadersDisk, w.fillLeadersDisk, w.hangWorkersDisk, w.killWorkersDisk,
			w.fillSegmentsDisk, w.loseExtraDisk, w.cutAllPower)
	}
	if w.traceable {
		faults = append(faults, w.freeSlowly)
	}
	for _, f := range faults {
		if err := w.troubleOnce(ctx, rng, f); err != nil {
			return err
		}
	}
	return nil
}

// choice chooses the process that something happens to.
type choice struct {
	what string
	pick func(ctx context.Context, rng *rand.Rand) (*harness.Process, error)
}

// leader waits for the one that leads.
func (w *world) leader(ctx context.Context) (*harness.Process, error) {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	return w.cluster.Leader(ctx)
}

// begin starts a process and waits until it is ready.
func (w *world) begin(ctx context.Context, p *harness.Process) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	return p.Launch(ctx)
}

func (w *world) kill(who choice) fault {
	return func(ctx context.Context, rng *rand.Rand) error {
		p, err := who.pick(ctx, rng)
		if err != nil {
			return err
		}
		w.log.HappenTo(p.Name, "kill -9 "+who.what)
		p.Kill()
		trial.Sleep(ctx, trial.Between(rng, 0, 5*time.Second))
		return w.begin(ctx, p)
	}
}

func (w *world) restart(who choice) fault {
	return func(ctx context.Context, rng *rand.Rand) error {
		p, err := who.pick(ctx, rng)
		if err != nil {
			return err
		}
		w.log.HappenTo(p.Name, "restart "+who.what)
		if err := p.Terminate(settle); err != nil {
			return err
		}
		return w.begin(ctx, p)
	}
}

func (w *world) pause(who choice) fault {
	return func(ctx context.Context, rng *rand.Rand) error {
		p, err := who.pick(ctx, rng)
		if err != nil {
			return err
		}
		w.log.HappenTo(p.Name, "SIGSTOP "+who.what)
		if err := p.Pause(); err != nil {
			return err
		}
		trial.Sleep(ctx, w.frozen)
		if err := p.Resume(); err != nil {
			return err
		}
		return w.ready(ctx, p)
	}
}

// ready waits until a process that was away is back.
func (w *world) ready(ctx context.Context, p *harness.Process) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	return p.Ready(ctx)
}

// killLeader kills the leader and measures how long it holds up changes of the
// mount table.
func (w *world) killLeader(ctx context.Context, _ *rand.Rand) error {
	p, err := w.leader(ctx)
	if err != nil {
		return err
	}
	path := fmt.Sprint("/after-kill-", w.tally.kills())
	p.Kill()
	began := time.Now()
	if _, err := w.admin.AddUFS(ctx, path, w.empty[0], nil); err != nil {
		return fmt.Errorf("a change after the leader was killed: %w", err)
	}
	took := time.Since(began)
	w.tally.failOver(took)
	w.log.HappenTo(p.Name, "kill -9 the leader")
	w.log.Say("the next change took %v", took.Round(time.Millisecond))
	if err := w.begin(ctx, p); err != nil {
		return err
	}
	return w.admin.RemoveUFS(ctx, path)
}

// killLeaders kills leaders until it was done so many times.
func (w *world) killLeaders(ctx context.Context, rng *rand.Rand, times int) error {
	for w.tally.kills() < times && ctx.Err() == nil {
		if err := w.killLeader(ctx, rng); err != nil {
			return err
		}
		trial.Sleep(ctx, trial.Between(rng, 500*time.Millisecond, 2*time.Second))
	}
	return nil
}

// workerAt returns the worker whose gRPC service is at an address.
func (w *world) workerAt(address string) (*harness.Process, error) {
	all := w.cluster.Workers()
	i := slices.IndexFunc(all, func(p *harness.Process) bool { return p.Address("grpc") == address })
	if i < 0 {
		return nil, errors.New("no worker is at " + address)
	}
	return all[i], nil
}
