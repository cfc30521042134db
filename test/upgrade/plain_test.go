package upgrade

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/harness"
)

func binaryOf(t *testing.T, release testenv.Release) string {
	t.Helper()
	testenv.Require(t, testenv.Released)
	binary, err := release.Binary(t.Context())
	must.OK(t, err)
	return binary
}

func durableDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/var/tmp", "millrace") //nolint:usetesting // t.TempDir may be a tmpfs, which is refused
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, os.RemoveAll(dir)) })
	return dir
}

// startPlain starts a cluster without a mount and an S3 server.
func startPlain(t *testing.T, cfg harness.Config) *cluster {
	t.Helper()
	cfg.Dir, cfg.Cache, cfg.Env = t.TempDir(), "256MiB", append(cfg.Env, clientEnv()...)
	made, err := harness.New(cfg)
	must.OK(t, err)
	made.EndWith(t)
	must.OK(t, made.Start(bounded(t)))
	return &cluster{Cluster: made, t: t}
}

// clientEnv has clients outlast a restart. It turns off hedged reads, which may have a second worker fetch what is cached.
func clientEnv() []string {
	return []string{"MILLRACE_CLIENT_RETRY_FOR=" + waitTimeout.String(), "MILLRACE_CLIENT_HEDGE_SHARE=0"}
}

func (c *cluster) addMount() {
	c.t.Helper()
	var err error
	c.mount, err = c.AddMount()
	must.OK(c.t, err)
	must.OK(c.t, c.mount.Launch(bounded(c.t)))
}

// bindFiles binds a directory at /data and loads it. It returns the sizes of its files, by path.
func (c *cluster) bindFiles() map[string]int64 {
	c.t.Helper()
	dir, files := c.t.TempDir(), map[string]int64{}
	for i := range 12 {
		name, size := filepath.Join(dir, fmt.Sprintf("f%02d.bin", i)), int64(700<<10)
		must.OK(c.t, os.WriteFile(name, content(name, size), 0o600))
		files["/data/"+filepath.Base(name)] = size
	}
	c.bind("/data", "file://"+dir)
	must.OK(c.t, harness.Until(bounded(c.t), func() error { // a file that was written a moment ago is not kept
		var job struct {
			Files struct {
				AlreadyCached int `json:"already_cached"`
			} `json:"files"`
		}
		id := c.run("load", "--detach", "/data")
		c.run("jobs", "watch", id)
		if c.runJSON(&job, "jobs", "show", id); job.Files.AlreadyCached != len(files) {
			return fmt.Errorf("%d files of %d are cached", job.Files.AlreadyCached, len(files))
		}
		return nil
	}))
	return files
}

func (c *cluster) wantFiles(files map[string]int64) {
	c.t.Helper()
	for name, size := range files {
		must.OK(c.t, byCat(c.Cluster, "the cluster's build", c.Tool().Binary).check(bounded(c.t), name, size))
	}
}

// lead makes a master lead.
func (c *cluster) lead(p *harness.Process) {
	c.t.Helper()
	must.OK(c.t, harness.Until(bounded(c.t), func() error {
		_, err := c.Run(bounded(c.t), "masters", "transfer", p.Name)
		if !p.Leads(c.t.Context()) {
			return errors.Join(fmt.Errorf("%s does not lead", p.Name), err)
		}
		return nil
	}))
}
