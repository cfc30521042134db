package client_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"millrace/internal/testmode"
	"millrace/launch/process"
	"millrace/test/harness"
)

// cluster is a real one of this test's own: a master and a worker in one process,
// over a local directory.
type cluster struct {
	masters []string // for Config.Masters
	source  string   // the directory that it shows at /
	dir     string   // of all that it made
	up      *harness.Up
}

// startCluster starts a cluster that shows these files, by their paths. It is
// for examples, which have no testing.T: what goes wrong is a panic.
func startCluster(files map[string]string) *cluster {
	c, err := launch(files)
	if err != nil {
		panic(err)
	}
	return c
}

func launch(files map[string]string) (c *cluster, err error) {
	c = &cluster{}
	if c.dir, err = os.MkdirTemp("", "millrace-client-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.end())
		}
	}()
	c.source = filepath.Join(c.dir, "source")
	for name, text := range files {
		if err := c.write(name, text); err != nil {
			return nil, err
		}
	}
	binary, err := millrace(c.dir)
	if err != nil {
		return nil, err
	}
	c.up = harness.NewUp(process.Program{Binary: binary, Env: testmode.Env()}, c.dir, "file://"+c.source, "")
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	err = c.up.Launch(ctx)
	c.masters = []string{c.up.Masters}
	return c, err
}

// waitTimeout bounds waits for what must happen.
const waitTimeout = time.Minute

// millrace returns the program that `make test` built, or builds one in dir.
func millrace(dir string) (string, error) {
	if built := os.Getenv("MILLRACE_BINARY"); built != "" {
		return built, nil
	}
	binary := filepath.Join(dir, "millrace")
	if out, err := exec.Command("go", "build", "-o", binary, "millrace/cmd/millrace").CombinedOutput(); err != nil {
		return "", fmt.Errorf("build millrace: %w: %s", err, out)
	}
	return binary, nil
}

// write makes or replaces a file behind the cluster's back, as other programs
// change what is in a bucket.
func (c *cluster) write(name, text string) error {
	path := filepath.Join(c.source, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(text), 0o644)
}

// replace is write for examples.
func (c *cluster) replace(name, text string) {
	if err := c.write(name, text); err != nil {
		panic(err)
	}
}

// stop ends the cluster and removes what it made.
func (c *cluster) stop() {
	if err := c.end(); err != nil {
		panic(err)
	}
}

func (c *cluster) end() (err error) {
	if c.up != nil {
		err = c.up.Terminate(waitTimeout)
	}
	return errors.Join(err, os.RemoveAll(c.dir))
}
