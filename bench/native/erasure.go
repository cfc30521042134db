package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/block"
	"millrace/client"
	"millrace/test/harness"
	"millrace/ufs"
)

const (
	erasureRow = "erasure"
	// erasureFiles are so many that each worker caches some, whether or not it has their bytes on its disk.
	erasureFiles = 32

	fromReplicas = "replicas"
	fromSix      = "six shards"
	fromFour     = "four shards"
)

// erasureSite is six workers that have the same files twice: in /replicas and in /shards.
type erasureSite struct {
	set     rig.Dataset
	cluster *harness.Cluster
	client  *client.Client
}

func (b *bench) measureErasure(ctx context.Context, size int64) (err error) {
	s, dir := &erasureSite{set: rig.Big(erasureFiles, size/erasureFiles)}, filepath.Join(b.dir, erasureRow)
	cfg := harness.Config{Binary: b.binary, Dir: dir, Masters: 1, Workers: block.Shards, Cache: "1GiB", Hosts: true}
	if s.cluster, err = harness.New(cfg); err != nil { //nolint:contextcheck // it does not wait
		return err
	}
	defer func() { err = errors.Join(err, s.cluster.Close(), os.RemoveAll(dir)) }()
	if err := s.cluster.Start(ctx); err != nil {
		return err
	}
	if s.client, err = s.cluster.Client(ctx, nil); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.client.Close()) }()
	if err := errors.Join(s.fill(ctx, "/replicas"), s.fill(ctx, "/shards")); err != nil {
		return err
	}
	if err := s.encode(ctx, &b.results); err != nil {
		return err
	}
	for range b.runs {
		if err := s.takeTurns(ctx, &b.results); err != nil {
			return err
		}
	}
	b.results.Ratio(erasureRow, "a read that misses the cache", fromSix, fromReplicas, 1)
	b.results.Ratio(erasureRow, "the same without two workers", fromFour, fromReplicas, 0.4)
	return nil
}

func (s *erasureSite) fill(ctx context.Context, at string) error {
	if _, err := s.client.AddUFS(ctx, at, ufs.NativeURI, map[string]string{ufs.OptionCopies: "3"}); err != nil {
		return err
	}
	for _, o := range s.set.Objects {
		if err := writeObject(ctx, s.client, at, o); err != nil {
			return err
		}
	}
	return nil
}

func (s *erasureSite) encode(ctx context.Context, results *score.Results) error {
	sample, err := score.Measure(s.cpu, func() (float64, error) {
		done, err := s.client.Encode(ctx, "/shards", nil)
		return float64(done.EncodedBytes >> 20), err
	})
	if err != nil {
		return err
	}
	results.Add(erasureRow, "millrace encode", true, sample)
	return s.await(ctx, func(u client.NativeUFS) bool {
		if u.EncodedBytes == s.set.Bytes() {
			results.AtMost(erasureRow, "the size of the shards", float64(u.StoredBytes)/float64(u.LiveBytes), 1.6, "x")
		}
		return u.EncodedBytes == s.set.Bytes()
	})
}

// takeTurns reads each side once. The workers stop in good order, so that the replicas are not repaired meanwhile.
func (s *erasureSite) takeTurns(ctx context.Context, results *score.Results) error {
	if err := errors.Join(s.read(ctx, results, fromReplicas, "/replicas"), s.read(ctx, results, fromSix, "/shards")); err != nil {
		return err
	}
	gone := s.cluster.Workers()[block.DataShards:]
	err := errors.Join(gone[0].Terminate(turnTimeout), gone[1].Terminate(turnTimeout))
	if err == nil {
		err = s.await(ctx, func(u client.NativeUFS) bool { return u.FailureDomains == block.DataShards })
	}
	if err == nil {
		err = s.read(ctx, results, fromFour, "/shards")
	}
	if err = errors.Join(err, gone[0].Start(), gone[1].Start()); err != nil { //nolint:contextcheck // it does not wait
		return err
	}
	return s.await(ctx, func(u client.NativeUFS) bool { return u.FailureDomains == block.Shards })
}

// read measures a read that no cache has, of the workers or the kernel. An earlier one verifies the bytes.
func (s *erasureSite) read(ctx context.Context, results *score.Results, who, at string) error {
	open := func(ctx context.Context, key string) (rig.File, error) { return s.client.Open(ctx, at+"/"+key) }
	err := harness.Until(ctx, func() error { // a replica whose worker has just come back may be replaced
		st, err := s.client.Status(ctx)
		if err == nil && who != fromFour && slices.ContainsFunc(st.Native.UFS, func(u client.NativeUFS) bool { return u.DegradedBytes > 0 || u.StoredBytes > 31*u.LiveBytes/10 }) {
			return errors.New("repairs are under way")
		}
		return err
	})
	if err == nil {
		err = rig.ReadFiles(ctx, open, s.set, 1, true)
	}
	if _, notFreed := s.client.Free(ctx, at); who != fromFour { // else it fails for the two, after the others have done it
		err = errors.Join(err, notFreed)
	}
	if err = errors.Join(err, rig.DropCaches()); err != nil {
		return fmt.Errorf("%s: %w", who, err)
	}
	sample, err := score.Measure(s.cpu, func() (float64, error) {
		return float64(s.set.Bytes() >> 20), rig.ReadFiles(ctx, open, s.set, 1, false)
	})
	if err != nil {
		return fmt.Errorf("%s: %w", who, err)
	}
	results.Add(erasureRow, who, true, sample)
	_, _ = s.client.Free(ctx, at) // as above
	return nil
}

// await waits until the leader's survey of /shards satisfies a condition.
func (s *erasureSite) await(ctx context.Context, holds func(client.NativeUFS) bool) error {
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	return harness.Until(ctx, func() error {
		st, err := s.client.Status(ctx)
		if err == nil && (st.Native == nil || len(st.Native.UFS) < 2 || !holds(st.Native.UFS[1])) {
			return fmt.Errorf("the survey is %+v", st.Native)
		}
		return err
	})
}

func (s *erasureSite) cpu() (time.Duration, error) { return cpuOf(s.cluster) }
