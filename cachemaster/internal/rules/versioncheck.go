package rules

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"path"
	"slices"
	"sync"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/internal/await"
	"millrace/cachemaster/internal/convert"
	"millrace/cachemaster/internal/members"
	"millrace/cachemaster/namespace"
	"millrace/internal/nspath"
	"millrace/internal/wait"
	"millrace/rule"
)

// Removed and replaced files give back their pins and quotas. For each worker the leader
// follows the log of invalidations, asks which versions the worker has of the changed
// paths, looks these up, and tells it which are current.
//
// The worker is asked before the under-store, so a version that is cached meanwhile is
// never marked as outdated. One goroutine speaks to each worker, so its marks arrive in
// order, and a later change corrects an earlier mark. Workers forget marks when they
// stop: each new process is checked from the start of the log.

const (
	// versionsInterval is how often the leader checks for new workers and rules.
	versionsInterval = time.Second
	// versionsBatch bounds the single files of one question to a worker.
	versionsBatch = 250
	// versionLookups bounds the lookups under way for all workers together.
	versionLookups = 32
	// maxDueTrees bounds the trees that wait for the check of one worker. The whole
	// namespace takes the place of more.
	maxDueTrees = 1000
	// maxVersionsPause bounds the pause before what has failed is checked again.
	maxVersionsPause = 30 * time.Second
)

// versionChecks is what the checks of all workers share.
type versionChecks struct {
	state  func() *fsm.State
	posted *await.Broadcast
	ns     *namespace.Namespace
	conns  *members.Pool
	log    *slog.Logger
}

// CheckVersions checks each live worker until ctx ends. This master leads.
func (s *Service) CheckVersions(ctx context.Context) {
	v := versionChecks{state: s.Raft.State, posted: s.Posted, ns: s.Namespace, conns: s.Workers, log: s.Log}
	type process struct {
		epoch uint64
		stop  func()
	}
	running, lookups := make(map[members.Worker]process), make(chan struct{}, versionLookups)
	for ; ctx.Err() == nil; _ = wait.For(ctx, versionsInterval) {
		live := s.Members.LiveEpochs()
		for w, p := range running {
			if live[w] != p.epoch {
				p.stop()
				delete(running, w)
			}
		}
		for w, epoch := range live {
			if _, ok := running[w]; !ok {
				running[w] = process{epoch, (&versionCheck{versionChecks: v, worker: w, lookups: lookups}).start(ctx)}
			}
		}
	}
	for _, p := range running {
		p.stop()
	}
}

// versionCheck checks one process of a worker.
type versionCheck struct {
	versionChecks

	worker  members.Worker
	lookups chan struct{} // a semaphore

	index uint64    // of the last invalidation that was taken in
	rules fsm.Rules // that were taken in
	set   *rule.Set // the same, parsed; nil before the first time
	due   []string  // trees that wait for their check
}

// start begins the check, and returns what ends it.
func (c *versionCheck) start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { c.follow(ctx) })
	return func() { cancel(); wg.Wait() }
}

func (c *versionCheck) follow(ctx context.Context) {
	beat := time.NewTicker(versionsInterval)
	defer beat.Stop()
	var pause time.Duration
	var retry time.Time
	for {
		posted := c.posted.Next()
		err := c.checkNews(ctx)
		if err == nil && !time.Now().Before(retry) {
			if err = c.checkTrees(ctx); err == nil {
				pause = 0
			}
		}
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			if pause == 0 {
				c.log.WarnContext(ctx, "removed and replaced files keep their pins and quotas for now; it is tried again", "worker", c.worker.ID, "error", err)
			}
			pause = min(2*pause+versionsInterval, maxVersionsPause)
			retry = time.Now().Add(pause)
		}
		select {
		case <-posted:
		case <-beat.C:
		case <-ctx.Done():
		}
	}
}

// takeRules takes in the rules of now. The paths of those that have changed are due.
func (c *versionCheck) takeRules(now fsm.Rules) error {
	if c.set != nil && now.Version == c.rules.Version {
		return nil
	}
	set, err := convert.RuleSet(now.List)
	if err != nil {
		return err
	}
	for _, r := range slices.Concat(now.List, c.rules.List) {
		if c.set != nil && !maps.Equal(now.At(r.Path).Settings, c.rules.At(r.Path).Settings) {
			c.addDue(string(r.Path))
		}
	}
	c.rules, c.set = now, set
	return nil
}

func (c *versionCheck) addDue(trees ...string) {
	if c.due = convert.DistinctPaths(append(c.due, trees...)); len(c.due) > maxDueTrees {
		c.due = []string{"/"}
	}
}

// ruled reports whether a pin or a quota holds at p. Elsewhere an outdated version
// takes nothing from others, and is not worth a lookup.
func (c *versionCheck) ruled(p string) bool {
	t := c.set.At(p)
	return t != nil && (t.Pinned || t.Quota > 0)
}

// checkNews takes in what has changed since the last time, and checks the single files.
// Trees, and files that cannot be checked now, are due.
func (c *versionCheck) checkNews(ctx context.Context) (failed error) {
	st := c.state()
	if err := c.takeRules(st.Rules); err != nil {
		return err
	}
	paths, trees := st.Notices.Since(c.index)
	c.index = st.Notices.Last()
	c.addDue(trees...)
	byMount := make(map[uint64][]string)
	for _, p := range convert.DistinctPaths(slices.DeleteFunc(paths, func(p string) bool { return !c.ruled(p) })) {
		at, _ := c.ns.PlaceOf(p)
		byMount[at.Mount.ID] = append(byMount[at.Mount.ID], p)
	}
	for _, m := range st.Mounts {
		for batch := range slices.Chunk(byMount[m.ID], versionsBatch) {
			r := &api.ListVersionsRequest{MountId: m.ID}
			for _, p := range batch {
				rel, _ := nspath.Rel(p, string(m.Path))
				r.Files = append(r.Files, []byte(rel))
			}
			if _, err := c.check(ctx, m, r); err != nil {
				c.addDue(byMount[m.ID]...)
				failed = err
				break
			}
		}
	}
	return failed
}

// checkTrees checks the trees that are due. Those that fail stay so. Single files do not
// wait for the end of this.
func (c *versionCheck) checkTrees(ctx context.Context) (failed error) {
	for _, tree := range c.takeDue() {
		for _, at := range namespace.Covering(c.state(), tree) {
			r := &api.ListVersionsRequest{MountId: at.Mount.ID, Tree: []byte(at.Path)}
			for more := true; more && ctx.Err() == nil; more = r.GetAfter() != nil {
				var err error
				if r.After, err = c.check(ctx, at.Mount, r); err != nil {
					c.addDue(namespace.Absolute(string(at.Mount.Path), at.Path))
				}
				failed = cmp.Or(failed, err, c.checkNews(ctx))
			}
		}
	}
	return failed
}

// takeDue returns the trees that were due, narrowed to where a pin or a quota holds. None
// is below another.
func (c *versionCheck) takeDue() []string {
	trees := c.due
	c.due = nil
	due := make(map[string]bool)
	for _, tree := range trees {
		if c.ruled(tree) {
			due[tree] = true
			continue
		}
		for _, t := range c.set.All() {
			if nspath.Within(t.Path, tree) && c.ruled(t.Path) {
				due[t.Path] = true
			}
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(due)), func(p string) bool {
		for p != "/" {
			if p = path.Dir(p); due[p] {
				return true
			}
		}
		return false
	})
}

// check marks the versions of one answer of the worker. after is where the next page
// begins; nil if there is none.
func (c *versionCheck) check(ctx context.Context, m fsm.Mount, r *api.ListVersionsRequest) (after []byte, err error) {
	var cached *api.ListVersionsReply
	err = c.ask(ctx, func(ctx context.Context, w api.WorkerServiceClient) (err error) {
		cached, err = w.ListVersions(ctx, r)
		return err
	})
	files := cached.GetFiles()
	if err != nil || len(files) == 0 {
		return nil, err
	}
	if cached.GetMore() {
		after = files[len(files)-1].GetPath()
	}
	v := comparison{ns: c.ns, mount: m, lookups: c.lookups}
	files = slices.DeleteFunc(files, func(f *api.FileVersions) bool {
		at, _ := c.ns.PlaceOf(v.pathOf(f))
		return at.Mount.ID != m.ID || !c.ruled(v.pathOf(f))
	})
	ofTree := len(r.GetFiles()) == 0
	if ofTree {
		if files, err = v.list(ctx, string(r.GetTree()), string(r.GetAfter()), files); err != nil {
			return nil, err
		}
	}
	if err := v.lookUp(ctx, files); err != nil {
		return nil, err
	}
	if v.refused != nil {
		c.log.WarnContext(ctx, "files that cannot be looked up keep their pins and quotas until the next sync", "worker", c.worker.ID, "error", v.refused)
	}
	if n := len(v.marks.GetOutdated()); ofTree && n > 0 {
		c.log.InfoContext(ctx, "cached files are gone or replaced, and lose their pins and quotas", "worker", c.worker.ID,
			"path", namespace.Absolute(string(m.Path), string(r.GetTree())), "versions", n)
	}
	return after, c.ask(ctx, func(ctx context.Context, w api.WorkerServiceClient) error {
		_, err := w.MarkVersions(ctx, &v.marks)
		return err
	})
}

func (c *versionCheck) ask(ctx context.Context, call func(context.Context, api.WorkerServiceClient) error) error {
	return c.conns.Each(ctx, []members.Worker{c.worker}, func(ctx context.Context, _ members.Worker, w api.WorkerServiceClient) error {
		return call(ctx, w)
	})
}
