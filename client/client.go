package client

import (
	"context"
	"crypto/rand"
	"log/slog"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"millrace/client/internal/predict"
	"millrace/client/internal/route"
	"millrace/client/internal/shortcircuit"
	"millrace/internal/errs"
	"millrace/internal/leader"
)

// Client is a connection to a cluster. It is safe for concurrent use.
type Client struct {
	cfg Config

	masters *leader.Masters     // calls to the leader
	router  *route.Router       // reads and writes at the workers
	local   *shortcircuit.Cache // descriptors of files that are cached on this host

	ahead         *readAhead
	entries       *entryCache
	written       *writtenFiles
	invalidations *invalidations
	writers       *writers
	trees         *Trees
	reporter      *reporter

	// suspended is set while its session and its drafts are another process's; see Handover.
	suspended atomic.Bool
	crash     crashRecords

	tasks      *tasks
	unregister func() // the metrics
}

// Dial makes a client of the cluster whose masters cfg names. It waits for
// nothing: no master needs to be up. ctx is for Dial alone; the client lives
// until Close. log is required, reg may be nil.
func Dial(ctx context.Context, cfg Config, log *slog.Logger, reg prometheus.Registerer) (*Client, error) {
	err := cfg.Validate()
	if err != nil {
		return nil, errs.E(errs.Invalid, "client", "", err)
	}
	if cfg.Version == "" {
		cfg.Version = moduleVersion()
	}
	id := rand.Text()
	c := &Client{cfg: cfg, masters: leader.New(cfg.leaderConfig()), entries: newEntryCache(cfg.EntryCache), written: newWrittenFiles(), writers: newWriters(), tasks: newTasks(ctx)}
	c.router = route.New(cfg.routeConfig(), route.Deps{Masters: c.masters, Stat: c.currentVersion, Background: c.tasks.try, Log: log})
	c.local = shortcircuit.New(cfg.descriptorLimit(), shortcircuit.Deps{Workers: c.router, Background: c.tasks.try, Log: log})
	c.invalidations = &invalidations{id: id, name: cfg.Name, masters: c.masters, entries: c.entries, log: log}
	if cfg.Name != "" && !cfg.Passive {
		c.invalidations.subscriber = id
	}
	c.ahead = &readAhead{c: c, predictor: predict.New[*Entry]()}
	c.trees = newTrees(c)
	c.reporter = &reporter{id: id, cfg: &c.cfg, masters: c.masters, bytesRead: c.bytesReadHere, log: log}
	if c.unregister, err = c.register(reg); err != nil {
		c.tasks.stop()
		return nil, errs.E(errs.Exists, "client metrics", "", err)
	}
	if !cfg.Passive {
		c.tasks.start(c.router.Run, c.local.Run, c.invalidations.run, c.writers.run, c.trees.run, c.reporter.run, cfg.Security.Run)
	}
	return c, nil
}

// bytesReadHere returns how many bytes were read without a worker.
func (c *Client) bytesReadHere() int64 { return c.local.BytesRead() + c.written.served.Load() }

// Close reports the last counters to the masters and ends all that the client
// started. Reads in flight fail, and open writers are abandoned.
func (c *Client) Close() error {
	if !c.tasks.close() {
		return nil
	}
	c.writers.each((*Writer).Abandon)
	c.tasks.stop()
	c.local.Close()
	c.router.Close()
	c.unregister()
	return c.masters.Close()
}
