package back

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"millrace/bench/peers/peer"
	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/client"
	"millrace/launch/process"
	"millrace/test/relay"
)

const (
	bucket      = "back"
	connections = 32 // of the bare client
	turnTimeout = 15 * time.Minute
)

// turn is one side's work on a row, once.
type turn struct {
	*bench

	row   row
	who   string
	set   rig.Prepared
	count int
	worst map[string]int64 // the highest counts of the row's requests, by title

	server  *rig.Server
	near    *rig.Bare // bypasses the relay
	mounted *peer.Mounted
	client  *client.Client // nil unless it is the turn of write=back
	stops   []func() error // in the order of the starts
}

func (t *turn) take(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	dir := filepath.Join(t.Dir, "turn")
	defer func() {
		for _, stop := range slices.Backward(t.stops) {
			err = errors.Join(err, stop())
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}()
	if t.count = t.row.count; t.row.serial && t.who != writeBack && t.who != native {
		t.count /= 10
		t.set.Objects = t.set.Objects[:len(t.set.Objects)/10]
	}
	far, err := t.startBucket(ctx, filepath.Join(dir, "s3"))
	if err != nil {
		return err
	}
	if t.who == bareClient {
		return t.upload(ctx, far)
	}
	if err := t.mount(ctx, peer.Place{Endpoint: far, Bucket: bucket, Writable: true, Dir: filepath.Join(dir, "state"), Point: filepath.Join(dir, "mount")}); err != nil {
		return err
	}
	if err := t.work(ctx, t.mounted.Root()); err != nil || t.client == nil {
		return err
	}
	return t.checkBucket(ctx, filepath.Join(dir, "stored"))
}

// startBucket returns the endpoint of the relay.
func (t *turn) startBucket(ctx context.Context, dir string) (far rig.Endpoint, err error) {
	start := rig.StartServer
	if t.row.minio {
		start = rig.StartMinIO
	}
	if t.server, err = start(ctx, dir); err != nil {
		return far, err
	}
	t.stops = append(t.stops, t.server.Stop)
	r, err := relay.Far(ctx, t.server.URL)
	if err != nil {
		return far, err
	}
	t.stops = append(t.stops, r.Stop)
	t.near, far = rig.NewBare(t.server.Endpoint, bucket, connections), t.server.Endpoint
	far.URL = r.URL()
	if err := t.near.CreateBucket(ctx); err != nil {
		return far, err
	}
	return far, t.near.Fill(ctx, t.row.existing)
}

func (t *turn) mount(ctx context.Context, at peer.Place) error {
	p, err := t.fileSystem(ctx, at)
	if err == nil {
		err = p.Setup(ctx, at)
	}
	if err == nil {
		t.mounted, err = p.Start(ctx, at)
	}
	if err != nil {
		return err
	}
	if t.stops = append(t.stops, t.mounted.Stop); t.who != writeBack {
		return nil
	}
	master, err := process.Addresses(at.Dir, "master")
	if err != nil {
		return err
	}
	if t.client, err = dial(ctx, master["grpc"]); err == nil {
		t.stops = append(t.stops, t.client.Close)
	}
	return err
}

// fileSystem returns the side's file system, and starts what that needs.
func (t *turn) fileSystem(ctx context.Context, at peer.Place) (peer.Peer, error) {
	switch t.who {
	case writeBack:
		return millrace(t.Binary, "s3://"+bucket, "--ufs-opt", "write=back", "--ufs-opt", "endpoint="+at.Endpoint.URL), nil
	case native:
		return millrace(t.Binary, "native:"), nil
	case geesefs:
		known := peer.Known()
		return known[slices.IndexFunc(known, func(p peer.Peer) bool { return p.Name == geesefs })], nil
	}
	redis, err := peer.StartRedis(ctx, filepath.Dir(at.Dir))
	if err != nil {
		return peer.Peer{}, err
	}
	t.stops = append(t.stops, func() error { redis.Kill(); return nil })
	if t.who == juiceFSBack {
		return peer.JuiceFS(redis.URL, "--writeback"), nil
	}
	return peer.JuiceFS(redis.URL), nil
}

// millrace is `millrace up` without a memory tier, as in bench/native.
func millrace(binary, uri string, flags ...string) peer.Peer {
	p := peer.Millrace("millrace", binary)
	p.Mount = func(at peer.Place) []string {
		return append([]string{"up", uri, at.Point, "--data-dir", at.Dir, "--memory", "0", "--random-ports", "--log-level", "warn"}, flags...)
	}
	return p
}

func dial(ctx context.Context, master string) (*client.Client, error) {
	cfg := client.DefaultConfig()
	cfg.Masters = []string{master}
	return client.Dial(ctx, cfg, slog.New(slog.DiscardHandler), nil)
}

// upload is the turn of the bare client.
func (t *turn) upload(ctx context.Context, far rig.Endpoint) error {
	unix.Sync()
	s, err := t.measure(func() error { return rig.NewBare(far, bucket, connections).Upload(ctx, t.set, connections) })
	if err == nil {
		t.results.Add(t.row.flushName(), t.who, t.count == 0, s)
	}
	return err
}

// work times the row on a mount, and then the flush.
func (t *turn) work(ctx context.Context, root string) error {
	r := t.row
	if r.prepare != nil {
		if err := errors.Join(r.prepare(ctx, t, root), t.flush(ctx)); err != nil {
			return err
		}
	}
	unix.Sync()
	closed, err := t.measure(func() error { return r.work(ctx, t, root) })
	if err != nil {
		return err
	}
	flushed, err := t.measure(func() error { return t.flush(ctx) })
	if err == nil {
		err = r.verify(ctx, t, root)
	}
	if err != nil {
		return err
	}
	t.results.Add(r.name, t.who, t.count == 0, closed)
	if r.flushed.fromStart {
		flushed.Seconds, flushed.CPU, flushed.BenchCPU = flushed.Seconds+closed.Seconds, flushed.CPU+closed.CPU, flushed.BenchCPU+closed.BenchCPU
	}
	if t.client != nil && r.flushed.title != "" {
		t.results.Add(r.flushName(), t.who, t.count == 0, flushed)
	}
	return nil
}

func (t *turn) flush(ctx context.Context) error {
	if t.client == nil {
		return nil
	}
	return t.client.Flush(ctx, "/", client.FlushOptions{})
}

func (t *turn) measure(work func() error) (score.Sample, error) {
	cpu := func() (time.Duration, error) { return 0, nil }
	if t.mounted != nil {
		cpu = t.mounted.CPU
	}
	return score.Measure(cpu, func() (float64, error) {
		if t.count > 0 {
			return float64(t.count), work()
		}
		return float64(t.set.Bytes()) / (1 << 20), work()
	})
}

// checkBucket counts the row's requests, and verifies the objects. scratch is for a download of them.
func (t *turn) checkBucket(ctx context.Context, scratch string) error {
	for _, c := range t.row.counted {
		all, err := t.server.OperationsOn(c.about)
		if err != nil {
			return err
		}
		var sum int64
		for operation, n := range all {
			if c.operation == "" || c.operation == operation {
				sum += n
			}
		}
		t.worst[c.title] = max(t.worst[c.title], sum)
	}
	if !t.row.minio {
		return t.row.verify(ctx, t, t.server.BucketDir(bucket))
	}
	if err := t.near.Download(ctx, t.set.Dataset, scratch, threads); err != nil {
		return err
	}
	return t.row.verify(ctx, t, scratch)
}
