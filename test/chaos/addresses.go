package main

import (
	"context"
	"math/rand/v2"
	"slices"

	"millrace/test/harness"
)

// rotateAddresses stops the cluster, and starts each master and each worker with the IP address of another one.
func (w *world) rotateAddresses(ctx context.Context, _ *rand.Rand) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	w.log.Happen("all addresses change")
	all, plan := slices.Concat(w.cluster.Masters(), w.cluster.Workers()), w.cluster.Rotation()
	for _, p := range all {
		p.Kill()
	}
	if w.net != nil {
		if err := w.net.Renumber(ctx, plan); err != nil {
			return err
		}
	}
	if err := w.cluster.Renumber(plan); err != nil {
		return err
	}
	return inSteps(all, (*harness.Process).Start, func(p *harness.Process) error { return p.Ready(ctx) })
}
