package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"millrace/bench/peers/peer"
	"millrace/bench/rig"
)

// turnTimeout bounds one measurement with its preparation.
const turnTimeout = 15 * time.Minute

type kind string

const (
	bareClient kind = "bare client"
	ours       kind = "millrace"
	theirs     kind = "peer"
)

// side is one of those that are compared.
type side struct {
	peer.Peer

	kind kind
}

// takesPart reports whether the side can do the work of a row.
func (s side) takesPart(r row) bool {
	if s.kind == bareClient {
		return r.bare != nil
	}
	return !r.loads || s.Warm != nil
}

// bench is one run of the whole.
type bench struct {
	dir   string
	runs  int
	sync  bool
	sides []side
}

// measureRow gives each side its turns. The failure of a peer is only reported.
func (b *bench) measureRow(ctx context.Context, r row) (_ *result, err error) {
	res := newResult(r, b.sides)
	var s *site
	defer func() { err = errors.Join(err, s.close()) }()
	for run := range b.runs {
		for k := range b.sides {
			i := (k + run) % len(b.sides) // another one begins each time
			who := b.sides[i]
			if !who.takesPart(r) {
				continue
			}
			if s == nil || r.writes {
				closed := s.close()
				if s, err = openSite(ctx, filepath.Join(b.dir, r.name), r); err != nil || closed != nil {
					return nil, errors.Join(closed, err)
				}
			}
			got, err := b.take(ctx, s, r, i, uint64(run))
			switch {
			case err == nil:
				fmt.Fprintf(os.Stderr, "far: %s, run %d of %d, %s: %.2f s\n", r.name, run+1, b.runs, who.Name, got.Seconds)
				res.Sides[i].Samples = append(res.Sides[i].Samples, got)
			case who.kind == theirs && ctx.Err() == nil:
				res.Sides[i].Failure = err.Error()
			default:
				return nil, fmt.Errorf("%s, %s: %w", r.name, who.Name, err)
			}
		}
	}
	return res, nil
}

// turn is one side's work on a row, once.
type turn struct {
	site    *site
	set     rig.Dataset
	seed    uint64
	root    string        // the mount, or where the bare client puts its files
	mounted *peer.Mounted // nil for the bare client
	bare    *rig.Bare     // nil for the others
}

func (t *turn) path(o rig.Object) string { return filepath.Join(t.root, filepath.FromSlash(o.Key)) }

// compare checks every byte of the set's files below dir.
func (t *turn) compare(ctx context.Context, dir string) error {
	return rig.ReadFiles(ctx, rig.Dir(dir), t.set, threads, true)
}

// take gives side i one turn.
func (b *bench) take(ctx context.Context, s *site, r row, i int, seed uint64) (_ sample, err error) {
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	t, do := &turn{site: s, set: r.set, seed: seed}, r.mount
	if b.sides[i].kind == bareClient {
		t.root, t.bare, do = filepath.Join(s.dir, "bare"), rig.NewBare(s.far, bucket, connections), r.bare
		defer func() { err = errors.Join(err, os.RemoveAll(t.root)) }()
	} else {
		if t.mounted, err = s.mount(ctx, i, b.sides[i].Peer, r); err != nil {
			return sample{}, err
		}
		defer func() { err = errors.Join(err, t.mounted.Stop()) }()
		t.root = t.mounted.Root()
	}
	if b.sync {
		unix.Sync()
	}
	return t.measure(ctx, do)
}

// measure times the work and then verifies it.
func (t *turn) measure(ctx context.Context, do work) (sample, error) {
	before, err := t.usage()
	if err != nil {
		return sample{}, err
	}
	began := time.Now()
	verify, err := do(ctx, t)
	if err != nil {
		return sample{}, cmp.Or(context.Cause(ctx), err)
	}
	took := time.Since(began)
	s, err := t.usage()
	if err != nil {
		return sample{}, err
	}
	s.Seconds = took.Seconds()
	s.CPU -= before.CPU
	s.BenchCPU -= before.BenchCPU
	s.ServerCPU -= before.ServerCPU
	return s, verify()
}

// usage returns the CPU times and the peak memory so far, and the traffic since the last call.
func (t *turn) usage() (sample, error) {
	server, err := rig.CPU(t.site.server.PID())
	s := sample{BenchCPU: rig.SelfCPU().Seconds(), ServerCPU: server.Seconds(), Traffic: t.site.relay.Take()}
	if t.mounted == nil {
		return s, err
	}
	for _, pid := range t.mounted.PIDs() {
		cpu, cpuErr := rig.CPU(pid)
		peak, peakErr := rig.PeakRSS(pid)
		s.CPU, s.Peak, err = s.CPU+cpu.Seconds(), s.Peak+peak, errors.Join(err, cpuErr, peakErr)
	}
	return s, err
}
