package system

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"millrace/bench/score"
	"millrace/test/harness"
	"millrace/test/hosts"
)

// Layout is a cluster of Millrace with a process for each role. With several workers, or with Apart,
// each master and each worker has a host: a network namespace with its own link. The readers are
// spread over the workers' hosts, and each has a mount. The only reader of a single file is not on its owner's host.
type Layout struct {
	Masters, Workers int  // 0: one
	Apart            bool // the readers have hosts without a worker
	TLS              bool // with certificates, as after `millrace init`; otherwise security is off

	CacheShare float64 // of the data, in each worker; 0: far more than all of it
	InMemory   bool    // the cache is on a tmpfs

	Mount   string   // its options
	Options []string // of the bucket's binding at /
	Unbound bool     // the workload binds what it needs
	// Configure, unless nil, changes the cluster before it is made.
	Configure func(*harness.Config) error
}

// Named returns the layout as a system.
func (l Layout) Named(name string) System {
	return System{Name: name, Kind: score.Ours, start: l.start}
}

func (l Layout) start(ctx context.Context, in *Instance) error {
	l.Masters, l.Workers = max(l.Masters, 1), max(l.Workers, 1)
	placed := l.place(in.Site.readers())
	cfg, err := l.config(ctx, in, placed)
	if err != nil {
		return err
	}
	memory := ""
	if l.InMemory {
		if memory, err = in.tempDir(in.Site.Memory); err != nil {
			return err
		}
	}
	if in.Cluster, err = harness.New(cfg); err != nil { //nolint:contextcheck // it does not wait
		return err
	}
	in.Defer(in.Cluster.Close)
	in.Watch(in.Cluster.Processes()...)
	in.Tool, in.Load, in.Objects = in.Cluster.Tool(), in.loadJob, true
	for _, w := range in.Cluster.Workers() {
		if l.InMemory {
			w.Args = append(w.Args, "--cache", fmt.Sprintf("%s/%s:%d:memory", memory, w.Name, 2*in.Site.bytes()+1<<30))
		}
	}
	if err := in.Cluster.Start(ctx); err != nil || l.Unbound {
		return err
	}
	if b := in.Site.Bucket; cfg.Host == nil && b.Endpoint == b.Direct {
		in.fetcher = in.Cluster.Workers()[0]
	}
	if err := in.Run(ctx, append([]string{"ufs", "add", "/", "s3://" + BucketName}, in.Site.bindingFlags("through", l.Options...)...)...); err != nil {
		return err
	}
	if err := in.Run(ctx, "status", "--wait", "1m"); err != nil {
		return err
	}
	return l.startReaders(ctx, in, placed)
}

func (l Layout) config(ctx context.Context, in *Instance, placed placement) (cfg harness.Config, err error) {
	site, cache := in.Site, in.Site.ampleCache()
	if l.CacheShare > 0 {
		cache = max(int64(l.CacheShare*float64(site.bytes())), leastCache)
	}
	cfg = harness.Config{
		Binary: in.Tool.Binary, Dir: in.Dir, Masters: l.Masters, Workers: l.Workers, Hosts: true, Secure: l.TLS,
		Cache: strconv.FormatInt(cache, 10), Env: site.millraceEnv(site.Bucket.Endpoint),
	}
	if l.Workers > 1 || l.Apart {
		for _, host := range slices.Sorted(maps.Values(placed)) {
			if _, err := site.host(ctx, host); err != nil {
				return cfg, err
			}
		}
		cfg.Env = site.millraceEnv(site.Bucket.Relayed)
		cfg.Host = func(process string) hosts.Place { return site.hosts[placed[process]] }
	}
	if l.Configure != nil {
		err = l.Configure(&cfg)
	}
	return cfg, err
}

// leastCache keeps a worker usable at a small -scale.
const leastCache = 16 << 20

// placement has the host of each process, by their names. A host is named after its first process.
type placement map[string]string

func (l Layout) place(readers int) placement {
	placed := placement{}
	for role, n := range map[string]int{"master": l.Masters, "worker": l.Workers, "mount": readers} {
		for i := range n {
			name := fmt.Sprint(role, "-", i)
			if placed[name] = name; role == "mount" && !l.Apart {
				placed[name] = fmt.Sprint("worker-", i%l.Workers)
			}
		}
	}
	return placed
}
