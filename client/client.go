package client

import (
	"context"
	"crypto/rand"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/prometheus/client_golang/prometheus"

	"millrace/client/internal/leader"
	"millrace/client/internal/route"
	"millrace/client/internal/shortcircuit"
	"millrace/internal/changes"
	"millrace/internal/errs"
)

const (
	// maxBackground bounds what is under way beside the reads: renewals of
	// tickets, questions for local files, looks if a worker is there.
	maxBackground = 16

	bootIDFile = "/proc/sys/kernel/random/boot_id"
)

// Client is a connection to a cluster. It is safe for concurrent use.
type Client struct {
	cfg     Config
	id      string // random, one for each Client
	log     *slog.Logger
	masters *leader.Masters
	router  *route.Router
	local   *shortcircuit.Cache
	entries *lru.Cache[string, *Entry] // files whose tickets Open may use again
	enters  sync.Mutex                 // held to replace one of them
	// doubted are paths of which a worker found the version gone: the master
	// is to look at the under-store before it answers for them again.
	doubted *lru.Cache[string, struct{}]
	notices notices
	writers writers

	opensCopy        atomic.Int64
	opensPassthrough atomic.Int64
	passedBytes      atomic.Int64

	stop       context.CancelFunc
	running    sync.WaitGroup
	slots      chan struct{} // of background work
	start      func(func(context.Context))
	unregister func()

	closing sync.RWMutex // held to start a goroutine beside closed
	closed  atomic.Bool
}

// maxDoubted bounds the paths whose version was found gone and that nobody
// has asked about since.
const maxDoubted = 1024

// Dial makes a client of the cluster whose masters cfg names. It waits for
// nothing: no master needs to be up. ctx is for Dial alone; the client lives
// until Close. log is required, reg may be nil.
func Dial(ctx context.Context, cfg Config, log *slog.Logger, reg prometheus.Registerer) (*Client, error) {
	if err := cfg.Validate(); err != nil {
		return nil, errs.E(errs.Invalid, "client", "", err)
	}
	entries, err := lru.New[string, *Entry](cfg.EntryCache)
	if err != nil {
		return nil, errs.E(errs.Invalid, "client", "", err)
	}
	doubted, err := lru.New[string, struct{}](maxDoubted)
	if err != nil {
		return nil, errs.E(errs.Internal, "client", "", err)
	}
	c := &Client{
		cfg: cfg, id: rand.Text(), log: log, entries: entries, doubted: doubted,
		slots: make(chan struct{}, maxBackground),
	}
	if c.cfg.Version == "" {
		c.cfg.Version = moduleVersion()
	}
	c.notices.record = changes.NewTimeline()
	c.masters = leader.New(leader.Config{
		Addresses: cfg.Masters, Security: cfg.Security,
		CallTimeout: cfg.CallTimeout.Std(), Silence: cfg.MasterSilence.Std(), RetryFor: cfg.RetryFor.Std(),
	})
	c.router = route.New(cfg.routeConfig(), route.Deps{Masters: c.masters, Stat: c.currentVersion, Background: c.background, Log: log})
	c.local = shortcircuit.New(cfg.descriptorLimit(), shortcircuit.Deps{Workers: c.router, Background: c.background, Log: log})
	if c.unregister, err = c.register(reg); err != nil {
		return nil, errs.E(errs.Exists, "client metrics", "", err)
	}

	life, stop := context.WithCancel(context.WithoutCancel(ctx))
	c.stop = stop
	c.start = func(f func(context.Context)) { c.running.Go(func() { f(life) }) }
	if cfg.Passive {
		return c, nil
	}
	c.start(c.router.Run)
	c.start(c.report)
	c.start(cfg.Security.Run)
	c.start(c.followNotices)
	c.start(c.writers.run)
	c.start(c.local.Run)
	return c, nil
}

// hostID returns what tells this host from others, its boot ID where nothing
// else is set; "" if it has none: then no worker counts as local.
func (c *Config) hostID() string {
	if c.HostID != "" {
		return c.HostID
	}
	b, err := os.ReadFile(bootIDFile)
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}

// Close tells the masters the last counters and ends all that the client
// started. Reads under way fail, and open writers are aborted.
func (c *Client) Close() error {
	c.closing.Lock()
	again := c.closed.Swap(true)
	c.closing.Unlock()
	if again {
		return nil
	}
	c.writers.each((*Writer).Abandon)
	c.stop()
	c.running.Wait()
	c.local.Close()
	c.router.Close()
	c.unregister()
	return c.masters.Close()
}

// background runs f in a goroutine of the client, unless too many run, and
// reports whether it does.
func (c *Client) background(f func(context.Context)) bool {
	c.closing.RLock()
	defer c.closing.RUnlock()
	if c.closed.Load() {
		return false
	}
	select {
	case c.slots <- struct{}{}:
	default:
		return false
	}
	c.start(func(ctx context.Context) {
		defer func() { <-c.slots }()
		f(ctx)
	})
	return true
}

// register adds the client's metrics to reg.
func (c *Client) register(reg prometheus.Registerer) (undo func(), err error) {
	if reg == nil {
		return func() {}, nil
	}
	counter := func(name, help, label, value string, v func() int64) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "millrace_client_" + name, Help: help, ConstLabels: prometheus.Labels{label: value},
		}, func() float64 { return float64(v()) })
	}
	const (
		opens  = "Files opened for programs, by how they are read."
		hedges = "Reads of a slow worker for which a second one was asked, begun and won."
	)
	var done []prometheus.Collector
	undo = func() {
		for _, m := range done {
			reg.Unregister(m)
		}
	}
	for _, m := range []prometheus.Collector{
		counter("opens_total", opens, "mode", "copy", c.opensCopy.Load),
		counter("opens_total", opens, "mode", "passthrough", c.opensPassthrough.Load),
		counter("hedges_total", hedges, "event", "begun", c.router.HedgesBegun),
		counter("hedges_total", hedges, "event", "won", c.router.HedgesWon),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "millrace_client_local_read_bytes_total", Help: "Bytes read from cached files of this host without a request to a worker.",
		}, func() float64 { return float64(c.local.BytesRead()) }),
	} {
		if err := reg.Register(m); err != nil {
			undo()
			return nil, err
		}
		done = append(done, m)
	}
	return undo, nil
}
