package system

import (
	"context"
	"fmt"
	"net"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/launch/process"
	"millrace/test/harness"
)

const (
	juiceFS, redisServer = "juicefs", "redis-server"
	// juiceBucket has its blocks.
	juiceBucket = BucketName + "-juicefs"
)

// JuiceFS has its metadata in Redis, which syncs once a second and counts as a part of it. flags are
// those of its mount.
func JuiceFS(name string, flags ...string) System {
	return System{Name: name, Kind: score.Peer, programs: []string{juiceFS, redisServer}, start: func(ctx context.Context, in *Instance) (err error) {
		site := in.Site
		if site.redis == nil {
			if site.redis, err = formatJuiceFS(ctx, site); err != nil {
				return err
			}
		}
		in.Watch(site.redis.Process)
		in.Load = func(ctx context.Context, dir string) error { return in.runJuiceFS(ctx, "warmup", in.Path(dir)) }
		return in.mountJuiceFS(ctx, site.redis, site.Bucket.Endpoint, flags...)
	}}
}

// formatJuiceFS makes a volume, and copies the stored files into it without the relay.
func formatJuiceFS(ctx context.Context, site *Site) (*redis, error) {
	r, err := startRedis(ctx, site)
	if err != nil {
		return nil, err
	}
	direct := site.Bucket.Direct
	if err := rig.NewBare(direct, juiceBucket, 1).CreateBucket(ctx); err != nil {
		return nil, err
	}
	in, err := System{start: func(ctx context.Context, in *Instance) error {
		err := in.runJuiceFS(ctx, "format", "--storage", "s3", "--bucket", direct.URL+"/"+juiceBucket, r.url, "bench")
		if err != nil || len(site.Stored) == 0 {
			return err
		}
		if err := in.mountJuiceFS(ctx, r, direct); err != nil {
			return err
		}
		return site.copyStored(ctx, in.Roots[0])
	}}.Start(ctx, site, "")
	if err != nil {
		return nil, err
	}
	return r, in.Close()
}

func (in *Instance) mountJuiceFS(ctx context.Context, r *redis, e rig.Endpoint, flags ...string) error {
	return in.mount(ctx, juiceFS, func(point, cache string) []string {
		return append([]string{"mount", r.url, point, "--bucket", e.URL + "/" + juiceBucket, "--cache-dir", cache, "--no-usage-report"}, flags...)
	})
}

func (in *Instance) runJuiceFS(ctx context.Context, args ...string) error {
	if out, err := in.peerProgram(juiceFS).Command(ctx, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("juicefs %s: %w: %s", args[0], err, out)
	}
	return nil
}

type redis struct {
	*harness.Process

	url string
}

// startRedis starts a server that ends with the site.
func startRedis(ctx context.Context, site *Site) (*redis, error) {
	address, err := harness.FreeAddress(ctx, "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	dir, err := site.tempDir(site.dir)
	if err != nil {
		return nil, err
	}
	host, port, _ := net.SplitHostPort(address)
	p := harness.NewProcess("redis", dir, process.Program{Binary: redisServer},
		"--bind", host, "--port", port, "--dir", dir, "--appendonly", "yes", "--appendfsync", "everysec")
	site.Defer(p.Close)
	if err := p.Start(); err != nil { //nolint:contextcheck // it does not wait
		return nil, err
	}
	return &redis{p, "redis://" + address + "/1"}, p.Until(ctx, func() error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}
