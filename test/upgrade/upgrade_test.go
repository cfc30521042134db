package upgrade

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/internal/testmode"
	"millrace/test/harness"
)

// trip is a cluster on its way between two builds.
type trip struct {
	*harness.Cluster

	t             *testing.T
	released, now string // the programs
	readers       *readers
	mount         *harness.Process // nil where nothing can be mounted
	source        string
	paths, jobs   []string // that were bound and submitted
}

// start starts a cluster of the release with three masters.
func start(t *testing.T, release testenv.Release, cfg harness.Config) *trip {
	t.Helper()
	testenv.Require(t, testenv.Released)
	released, err := release.Binary(t.Context())
	must.OK(t, err)
	cfg.Binary, cfg.Dir, cfg.Masters, cfg.Cache = released, t.TempDir(), 3, "256MiB"
	cfg.Env = append(cfg.Env, "MILLRACE_CLIENT_RETRY_FOR="+waitTimeout.String())
	c, err := harness.New(cfg)
	must.OK(t, err)
	u := &trip{Cluster: c, t: t, released: released, now: os.Getenv(binaryEnv), source: t.TempDir()}
	t.Cleanup(func() {
		must.OK(t, c.Close())
		if t.Failed() {
			for _, p := range append(c.Masters(), c.Workers()...) {
				t.Logf("the log of %s ends with:\n%s", p.Name, p.LogTail())
			}
		}
	})
	must.OK(t, c.Start(bounded(t)))
	return u
}

// begin starts a cluster of the release, fills its cache, and has it read.
func begin(t *testing.T, release testenv.Release) *trip {
	t.Helper()
	// A hedged read may have a second worker fetch what is cached, and those bytes are counted.
	u := start(t, release, harness.Config{Workers: 2, Env: []string{"MILLRACE_CLIENT_HEDGE_SHARE=0"}})
	c, released := u.Cluster, u.released
	files := make(map[string]int64)
	for i := range 12 {
		name, size := fmt.Sprintf("f%02d.bin", i), int64(700<<10)
		must.OK(t, os.WriteFile(filepath.Join(u.source, name), content(name, size), 0o600))
		files["/data/"+name] = size
	}
	u.bind("/data", released)
	u.run(released, "status", "--wait", waitTimeout.String())
	u.fill(len(files))

	u.readers = newReaders(t)
	u.readers.all = []*reader{bySDK(t, c), byCat(c, "the release", released)}
	if testenv.Fuse.Missing() == nil {
		u.mount = u.addMount(released)
		u.readers.all = append(u.readers.all, byMount(u.mount))
	}
	u.readers.start(files)
	u.readers.more()
	return u
}

func (u *trip) run(binary string, args ...string) string {
	u.t.Helper()
	out, err := u.RunBy(bounded(u.t), binary, args...)
	must.OK(u.t, err)
	return out
}

// refused runs a command that must fail, until it says all parts: a master that
// this machine kept from saying something counts as silent for a moment.
func (u *trip) refused(binary string, args []string, parts ...string) {
	u.t.Helper()
	must.OK(u.t, harness.Until(bounded(u.t), func() error {
		_, err := u.RunBy(u.t.Context(), binary, args...)
		if err == nil {
			u.t.Fatalf("%q succeeded", args)
		}
		for _, part := range parts {
			if !strings.Contains(err.Error(), part) {
				return fmt.Errorf("it does not say %q: %w", part, err)
			}
		}
		return nil
	}))
}

// status looks for all parts in what `status` says.
func (u *trip) status(parts ...string) {
	u.t.Helper()
	out := u.run(u.now, "status")
	u.t.Logf("status:\n%s", out)
	for _, part := range parts {
		if !strings.Contains(out, part) {
			u.t.Errorf("it does not say %q", part)
		}
	}
}

func (u *trip) bind(path, binary string) {
	u.t.Helper()
	u.run(binary, "ufs", "add", path, "file://"+u.source)
	u.paths = append(u.paths, path)
}

// fill loads until all files are cached: those that were written a moment ago are
// not kept.
func (u *trip) fill(files int) {
	u.t.Helper()
	must.OK(u.t, harness.Until(bounded(u.t), func() error {
		id := strings.TrimSpace(u.run(u.released, "load", "--detach", "/data"))
		var job struct {
			State string `json:"state"`
			Files struct {
				AlreadyCached int `json:"already_cached"`
			} `json:"files"`
		}
		u.run(u.released, "jobs", "watch", id)
		must.OK(u.t, json.Unmarshal([]byte(u.run(u.released, "jobs", "show", id, "-o", "json")), &job))
		if job.Files.AlreadyCached != files {
			return fmt.Errorf("%d files of %d are cached", job.Files.AlreadyCached, files)
		}
		u.jobs = []string{id}
		return nil
	}))
}

// replace ends a process and starts it again as another build.
func (u *trip) replace(p *harness.Process, binary string) {
	u.t.Helper()
	must.OK(u.t, p.Terminate(waitTimeout))
	p.Use(binary)
	must.OK(u.t, p.Start())
	must.OK(u.t, p.Ready(bounded(u.t)))
}

// replaceMaster does so with a master, and waits until the leader counts on it.
func (u *trip) replaceMaster(p *harness.Process, binary string) {
	u.t.Helper()
	before := u.fetched()
	u.replace(p, binary)
	u.awaitMember(p)
	if binary == u.released {
		// Until a master of the release has heard all workers, it sends readers to those that it
		// has heard, which fetch what they lack.
		u.awaitHeartbeats(p)
		u.readers.more()
		before = u.fetched()
	}
	u.works(binary)
	if after := u.fetched(); after != before {
		u.t.Errorf("workers fetched %v bytes again while %s was replaced", after-before, p.Name)
	}
}

// awaitMember waits until a master follows or leads.
func (u *trip) awaitMember(p *harness.Process) {
	u.t.Helper()
	must.OK(u.t, harness.Until(bounded(u.t), func() error {
		states, err := u.Members(u.t.Context())
		if s := states[p.Name]; err == nil && s != "follower" && s != "leader" {
			err = fmt.Errorf("%s is %q", p.Name, s)
		}
		return err
	}))
}

// awaitHeartbeats waits until all workers are live to a master.
func (u *trip) awaitHeartbeats(p *harness.Process) {
	u.t.Helper()
	must.OK(u.t, harness.Until(bounded(u.t), func() error {
		n, err := p.Metric(u.t.Context(), `millrace_master_workers{state="live"}`)
		if err == nil && int(n) != len(u.Workers()) {
			err = fmt.Errorf("%s has heard %v workers", p.Name, n)
		}
		return err
	}))
}

// replaceWorker does so with a worker, which must still have all that it cached.
func (u *trip) replaceWorker(p *harness.Process, binary string) {
	u.t.Helper()
	before := u.cached(p)
	u.replace(p, binary)
	must.OK(u.t, harness.Until(bounded(u.t), func() error {
		w, err := u.Worker(u.t.Context(), p)
		if err == nil && w.State != "live" {
			err = fmt.Errorf("%s is %s", p.Name, w.State)
		}
		return err
	}))
	if after := u.cached(p); after < before || before == 0 {
		u.t.Errorf("%s had cached %v bytes, and %v after it was replaced", p.Name, before, after)
	}
	u.works(binary)
}

// cached returns how much a worker has.
func (u *trip) cached(p *harness.Process) float64 {
	u.t.Helper()
	n, err := p.Metric(bounded(u.t), "millrace_tier_used_bytes")
	must.OK(u.t, err)
	return n
}

// fetched returns how many bytes of the files, which are whole KiB, the workers have read
// since they started. It leaves out the single bytes by which they probe an under-store.
func (u *trip) fetched() (sum float64) {
	u.t.Helper()
	for _, w := range u.Workers() {
		n, err := w.Metric(bounded(u.t), "millrace_worker_ufs_read_bytes_total")
		must.OK(u.t, err)
		sum += n - math.Mod(n, 1<<10)
	}
	return sum
}

// works checks that the cluster does its work as it is now: reads go on, what was
// bound and submitted is there, and more can be, by either build's commands.
func (u *trip) works(binary string) {
	u.t.Helper()
	u.readers.more()
	u.bind(fmt.Sprint("/more/", len(u.paths)), binary)
	u.jobs = append(u.jobs, strings.TrimSpace(u.run(binary, "load", "--detach", "/data")))

	var mounts []struct {
		Path string `json:"path"`
	}
	must.OK(u.t, json.Unmarshal([]byte(u.run(u.released, "ufs", "ls", "-o", "json")), &mounts))
	var bound []string
	for _, m := range mounts {
		bound = append(bound, m.Path)
	}
	slices.Sort(u.paths)
	if !slices.Equal(bound, u.paths) {
		u.t.Errorf("bound are %v, want %v", bound, u.paths)
	}
	must.OK(u.t, harness.Until(bounded(u.t), func() error {
		var jobs []struct {
			ID    string `json:"id"`
			State string `json:"state"`
		}
		must.OK(u.t, json.Unmarshal([]byte(u.run(u.now, "jobs", "ls", "-o", "json")), &jobs))
		done := 0
		for _, j := range jobs {
			if slices.Contains(u.jobs, j.ID) && j.State == "succeeded" {
				done++
			}
		}
		if done != len(u.jobs) {
			return fmt.Errorf("%d of %d load jobs have succeeded: %v", done, len(u.jobs), jobs)
		}
		return nil
	}))
}

// replaceMount does so with the mount, which nobody reads meanwhile.
func (u *trip) replaceMount(binary string) {
	u.t.Helper()
	if u.mount == nil {
		return
	}
	r := u.readers.all[len(u.readers.all)-1]
	r.mu.Lock()
	u.replace(u.mount, binary)
	r.mu.Unlock()
	u.readers.more()
}

// lead makes a master lead.
func (u *trip) lead(p *harness.Process) {
	u.t.Helper()
	u.run(u.now, "masters", "transfer", p.Name)
	must.OK(u.t, harness.Until(bounded(u.t), func() error {
		if !p.Leads(u.t.Context()) {
			return errors.New(p.Name + " does not lead")
		}
		return nil
	}))
}

// TestUpgradeFromLaterReleases takes a cluster of each release after the first to this build and back.
func TestUpgradeFromLaterReleases(t *testing.T) {
	testmode.Long(t)
	for _, release := range testenv.Releases()[1:] {
		t.Run(string(release[:7]), func(t *testing.T) { begin(t, release).thereAndBack() })
	}
}

func (u *trip) thereAndBack() {
	for _, binary := range []string{u.now, u.released} {
		for _, p := range u.Masters() {
			u.replaceMaster(p, binary)
		}
		for _, w := range u.Workers() {
			u.replaceWorker(w, binary)
		}
		u.replaceMount(binary)
	}
	must.OK(u.t, u.readers.failure())
}

// TestUpgrade takes a cluster of the first release to this build, back, and here
// again, one process at a time, under readers of both builds.
func TestUpgrade(t *testing.T) {
	testmode.Long(t)
	u := begin(t, testenv.FirstRelease)
	leader, err := u.Leader(bounded(t))
	must.OK(t, err)
	others := u.Followers(leader)
	set := []string{"ufs", "set", "/data", "ttl=30s"}

	u.replaceMaster(others[0], u.now)
	u.refused(u.now, set, "master "+leader.Name+", which leads, runs an earlier version", "upgrade all masters")
	u.lead(others[0])
	u.works(u.released)
	// An under-store that is bound again does not find its cache yet, which is all.
	again := []string{"ufs", "add", u.paths[len(u.paths)-1], "file://" + u.source}
	u.run(u.now, "load", again[2])
	u.run(u.now, "ufs", "rm", again[2])
	u.run(u.now, again...)
	u.refused(u.now, set, "ufs-set", "master "+leader.Name+" runs an earlier version", "master "+others[1].Name+" runs an earlier version", "upgrade")
	u.refusesWrites("master " + leader.Name)
	u.status("earlier (2 masters, 2 workers", "downgrade", "possible: no feature was used that the earlier version lacks")
	u.replaceMaster(leader, u.now)
	u.replaceMaster(others[1], u.now)
	// Binding again what nothing is cached of leaves the way back open.
	u.run(u.now, "ufs", "rm", "--free", again[2])
	u.run(u.now, again...)
	for _, w := range u.Workers() {
		u.replaceWorker(w, u.now)
	}
	u.replaceMount(u.now)

	t.Log("all run this build; now back")
	for _, p := range u.Masters() {
		u.replaceMaster(p, u.released)
	}
	for _, w := range u.Workers() {
		u.replaceWorker(w, u.released)
	}
	u.replaceMount(u.released)

	t.Log("all run the release; now up again, and a feature is used")
	for _, p := range u.Masters() {
		u.replaceMaster(p, u.now)
	}
	before := u.fetched()
	u.run(u.now, set...) // the workers of the release take the new options, too
	u.works(u.now)
	if after := u.fetched(); after != before {
		t.Errorf("workers fetched %v bytes again after the options had changed", after-before)
	}
	u.status("not possible to versions that lack ufs-set", "ttl=30s")
	for _, w := range u.Workers() {
		u.refusesWrites("worker ")
		u.replaceWorker(w, u.now)
	}
	u.writes()

	leader, err = u.Leader(bounded(t))
	must.OK(t, err)
	late := u.Followers(leader)[0]
	must.OK(t, late.Terminate(waitTimeout))
	late.Use(u.released)
	must.OK(t, late.Start())
	if err := late.Ready(bounded(t)); err == nil || !strings.Contains(err.Error(), "it has format 2, this release reads format 1") {
		t.Errorf("a master of the release on the state of this build: %v", err)
	}
	late.Use(u.now)
	must.OK(t, late.Start())
	must.OK(t, late.Ready(bounded(t)))
	u.works(u.now)
	must.OK(t, u.readers.failure())
}
