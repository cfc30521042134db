package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/client"
	"millrace/internal/must"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

func (r *replicated) size() (bytes int64) {
	for _, data := range r.files {
		bytes += int64(len(data))
	}
	return bytes
}

// encode wants the command to encode all files.
func (r *replicated) encode(t *testing.T) {
	t.Helper()
	var got client.EncodeProgress
	must.OK(t, json.Unmarshal([]byte(r.run(t, "encode", "-o", "json", "/scratch")), &got))
	if want := (client.EncodeProgress{EncodedBytes: r.size()}); got != want {
		t.Fatalf("encode says %+v, want %+v", got, want)
	}
}

// awaitShards waits until the leader counts six shards of all files, and the running workers have
// nothing else: their disks' blocks are from 1.5 to 1.6 times the files.
func (r *replicated) awaitShards(t *testing.T) {
	t.Helper()
	must.OK(t, harness.Until(bounded(t), func() error {
		var used int64
		for _, file := range r.replicasOn(t, r.running()...) {
			var st syscall.Stat_t
			if syscall.Stat(file, &st) == nil { // others are deleted meanwhile
				used += st.Blocks * 512
			}
		}
		if times := float64(used) / float64(r.size()); times < 1.5 || times > 1.6 {
			return fmt.Errorf("the disks have %.3f times the size of the files", times)
		}
		found, summary := r.fsck(t)
		if len(found) > 1 || summary.EncodedSegments != summary.Segments || r.metric(t, "degraded_bytes") > 0 || r.metric(t, "encoded_bytes") != float64(r.size()) {
			return fmt.Errorf("of %d bytes %.0f are encoded; fsck finds %+v in %+v", r.size(), r.metric(t, "encoded_bytes"), found, summary)
		}
		return nil
	}))
}

// keepReading reads all files from their segments again and again. rounds waits for two more passes,
// with a timeout for each file: a pass takes most of one under the race detector on a busy machine.
func (r *replicated) keepReading(t *testing.T, cl *client.Client) (rounds, stop func()) {
	t.Helper()
	var passes, reads atomic.Int64
	var pace harness.Pace
	ctx, cancel := context.WithCancel(t.Context())
	g, failed := errgroup.WithContext(context.WithoutCancel(ctx))
	g.Go(func() error {
		for ; ctx.Err() == nil; passes.Add(1) {
			_, _ = cl.Free(failed, "/scratch") // workers that are down make it fail, after the others have done it
			for path, want := range r.files {
				if err := pathHas(failed, cl, path, want); err != nil {
					return fmt.Errorf("%s: %w", path, err)
				}
				reads.Add(1)
				pace.Step(ctx)
			}
		}
		return nil
	})
	stop = func() {
		cancel()
		must.OK(t, g.Wait())
	}
	t.Cleanup(stop)
	return func() {
		for end := passes.Load() + 2; failed.Err() == nil && passes.Load() < end; {
			before := reads.Load()
			must.OK(t, harness.Until(bounded(t), func() error {
				if pace.Hurry(); failed.Err() == nil && reads.Load() == before {
					return errors.New("the reader does not get on")
				}
				return nil
			}))
		}
		must.OK(t, context.Cause(failed))
	}, stop
}

// TestShardsOutliveTwoOfSixDisks removes them under a reader, while their workers run.
func TestShardsOutliveTwoOfSixDisks(t *testing.T) {
	t.Parallel()
	r := startReplicated(t, 1, block.Shards, nil)
	cl := r.on(t, 0)
	r.put(t, cl, "/scratch/large", ownSegment)
	r.encode(t)
	r.awaitShards(t)
	r.awaitOutput(t, `(?s)3 of 3 usable.*5,?242,?881 \(5.0 ?MiB\) as Reed-Solomon 4\+2, which saves 7.5 ?MiB(.*shards.*good){6}`, "stat", "/scratch/large")
	r.awaitOutput(t, `ENCODED +SAVED\n/scratch .* 5.0 ?MiB +7.5 ?MiB\n`, "status")
	r.fsckSays(t, "1 segment is encoded as Reed-Solomon 4+2, which saves 7.5")

	rounds, stop := r.keepReading(t, cl)
	rounds()
	for _, p := range r.Workers()[4:] {
		must.OK(t, os.Rename(r.dirOf(t, p), filepath.Join(filepath.Dir(r.segments), p.Name)))
	}
	rounds()
	r.awaitShards(t)
	stop()
	for _, p := range r.Workers()[:2] { // now the rebuilt ones are needed
		must.OK(t, p.Terminate(waitTimeout))
	}
	r.verify(t)
}

func TestShardsWaitForNewWorkers(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 3, block.Shards, func(cfg *Config) {
		noticesSilence(cfg)
		cfg.Secure = true
	})
	r.run(t, "access", "grant", harness.MountName, "write", "/scratch")
	r.fill(t, "d")
	r.put(t, r.on(t, 0), "/scratch/two-segments", 65<<20)
	rounds, stop := r.keepReading(t, r.on(t, 0))
	r.encode(t)
	r.awaitShards(t)
	lost, third := r.Workers()[4:], r.Workers()[3]
	for _, p := range lost {
		dir := r.dirOf(t, p)
		p.Kill()
		must.OK(t, os.RemoveAll(dir))
	}
	rounds()
	stop()
	r.awaitOutput(t, `has fewer than 3 copies or 6 shards(?s:.*)repairs wait for another failure domain`, "doctor")
	r.fsckSays(t, "/scratch/two-segments: 4 of 6 shards are usable", "/scratch/two-segments")
	r.refuses(t, "shards need 6 failure domains, and 4 take them", "encode", "/scratch")

	id := r.id(t, third)
	must.OK(t, third.Terminate(waitTimeout))
	r.fsckNames(t, "/scratch/two-segments", "unavailable /scratch/two-segments")
	for _, p := range lost {
		r.forget(t, p)
	}
	r.refuses(t, "a shard that they cannot spare", "workers", "forget", id)

	for range lost {
		p, err := r.AddWorker()
		must.OK(t, err)
		launch(t, p)
	}
	launch(t, third)
	r.awaitShards(t)
	r.verifyWithout(t, r.Workers()[:2]...)
}

// TestShardsComeWithAge also has what is removed leave them, and a drain move them or bring back replicas.
func TestShardsComeWithAge(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 1, block.Shards+1, nil)
	r.fill(t, "d")
	cl := r.on(t, 0)
	for i := range 200 {
		r.put(t, cl, fmt.Sprint("/scratch/small/", i), 100<<10)
	}
	r.awaitCopies(t, 3)
	for _, wrong := range []string{"encode_after=0", "encode_after=soon"} {
		r.refuses(t, "such as 168h, or never", "ufs", "set", "/scratch", wrong)
	}
	r.bind(t, "/single", "copies=1")
	r.refuses(t, "with copies=1", "encode", "/single")
	r.run(t, "ufs", "set", "/scratch", "encode_after=2s")
	r.awaitShards(t)
	for i := range 150 {
		path := fmt.Sprint("/scratch/small/", i)
		if i%2 == 0 {
			must.OK(t, cl.Remove(bounded(t), path, client.RemoveOptions{}))
			delete(r.files, path)
		}
	}
	r.awaitShards(t)

	drain := func(p *Process) {
		r.run(t, "workers", "drain", "--wait", waitTimeout.String(), r.id(t, p))
		eventually(t, "its disk is empty", func() bool { return r.stored(t, p) == 0 })
	}
	drain(r.Workers()[6])
	r.awaitShards(t)
	drain(r.Workers()[5])
	eventually(t, "nothing is encoded", func() bool { return r.metric(t, "encoded_bytes") == 0 })
	r.awaitCopies(t, 3)
	r.verifyWithout(t, r.Workers()[:2]...)
}

func TestShardsWithFlippedBits(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 1, block.Shards, func(cfg *Config) {
		cfg.Env = append(cfg.Env, "MILLRACE_CLIENT_READ_RETRY_FOR=10s")
	}, "encode_after=never")
	r.put(t, r.on(t, 0), "/scratch/f", 8<<20)
	flipIn := func(shard string, at int64) {
		all, err := os.ReadFile(shard)
		must.OK(t, err)
		flip(t, shard, all[at:])
	}
	r.encode(t)
	r.awaitShards(t)
	for i, shard := range r.replicasOn(t, r.Workers()[:3]...) { // no range lacks three
		flipIn(shard, 100+int64(i)*600<<10)
	}
	r.verify(t)
	r.fsckNames(t, "")
	r.awaitShards(t)

	shards := r.replicasOn(t, r.Workers()...)
	slices.SortFunc(shards, func(a, b string) int { return strings.Compare(filepath.Base(a), filepath.Base(b)) })
	for _, shard := range shards[:3] {
		flipIn(shard, 1<<20)
	}
	found := r.fsckNames(t, "", "damaged /scratch/f")
	if lost := found[client.FsckDamaged][0].Bytes; lost > 6*block.MaxRecord {
		t.Errorf("three flipped bits cost %d bytes", lost)
	}
	r.run(t, "free", "/scratch/f")
	r.refuses(t, "fewer than 4 shards", "cat", "/scratch/f")
	counts := func(w *Process) bool {
		n, _ := w.Metric(t.Context(), "millrace_worker_ufs_errors_total") // a worker that was not asked has no such series
		return n > 0
	}
	if !slices.ContainsFunc(r.Workers(), counts) {
		t.Error("no worker counts the read as an error of the under-store")
	}
}

// TestShardsAndBackups restores one from before the encoding, and one from after it.
func TestShardsAndBackups(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 1, block.Shards, nil)
	master, before, after := r.Masters()[0], filepath.Join(t.TempDir(), "before"), filepath.Join(t.TempDir(), "after")
	restore := func(backup string) {
		master.Kill()
		must.OK(t, master.Wipe())
		r.run(t, "masters", "--config", master.ConfigFile(), "restore", backup)
		launch(t, master)
		r.awaitServing(t)
		r.verify(t)
	}
	r.fill(t, "d")
	r.awaitCopies(t, 3)
	r.run(t, "masters", "backup", before)
	r.encode(t)
	r.run(t, "masters", "backup", after)
	r.run(t, "rm", "-r", "/scratch/d")
	eventually(t, "the segments are freed", func() bool { return r.metric(t, "live_bytes") == 0 })
	restore(after)
	restore(before)

	eventually(t, "all workers are back", func() bool {
		_, summary := r.fsck(t, "--quick")
		return summary.Found[client.FsckUnchecked] == 0
	})
	if _, summary := r.fsck(t, "--remove-unreferenced"); summary.RemovedReplicas < block.Shards {
		t.Errorf("the shards are not removed: %+v", summary)
	}
	r.encode(t)
	must.OK(t, master.Terminate(waitTimeout))
	master.Setenv("MILLRACE_MASTER_BACKUP_KEEP=3s")
	launch(t, master)
	r.awaitShards(t)
	r.verifyWithout(t, r.Workers()[:2]...)
}

// TestEncodeOutlivesItsLeader also meets a file that stays open, and a snapshot.
func TestEncodeOutlivesItsLeader(t *testing.T) {
	testmode.Long(t)
	t.Parallel()
	r := startReplicated(t, 3, block.Shards, nil)
	r.fill(t, "d")
	cl := r.on(t, 0)
	open := draft(t, cl, "/scratch/open", client.WriteOptions{}, content("open", ownSegment))
	must.OK(t, open.Sync())
	must.OK(t, second(open.Write(content("more", ownSegment))))
	r.run(t, "snapshot", "create", "/scratch/d", "/scratch/snapshot")
	killed := false
	got, err := cl.Encode(bounded(t), "/scratch", func(client.EncodeProgress) {
		if !killed {
			killed = true
			r.leader(t).Kill()
		}
	})
	if must.OK(t, err); got.EncodedBytes+got.WritingBytes != 2*r.size()+ownSegment || got.EncodedBytes < 2*r.size() {
		t.Errorf("it has done %+v of twice %d bytes and an open file", got, r.size())
	}
	must.OK(t, open.Close())
	r.files["/scratch/open"] = slices.Concat(content("open", ownSegment), content("more", ownSegment))
	r.files["/scratch/snapshot/0-100"] = r.files["/scratch/d/0-100"]
	r.verifyWithout(t, r.Workers()[:2]...)
}
