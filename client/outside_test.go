package client_test

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"millrace/internal/child"
	"millrace/internal/testmode"
)

// cluster is a real one of this test's own: a master and a worker in one process,
// over a local directory.
type cluster struct {
	masters []string // for Config.Masters
	source  string   // the directory that it shows at /
	dir     string   // of all that it made
	proc    *child.Process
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
	data := filepath.Join(c.dir, "data")
	cmd := exec.Command(binary, "up", "file://"+c.source, "--data-dir", data, "--memory", "0", "--random-ports", "--log-level", "warn")
	cmd.Env = slices.Concat(os.Environ(), testmode.Env(), []string{"AWS_EC2_METADATA_DISABLED=true"})
	said := child.NewTail(4 << 10)
	stdout, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer stdout.Close()
	cmd.Stdout, cmd.Stderr = w, said
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	c.proc, err = child.Start(cmd)
	w.Close()
	if err != nil {
		return nil, err
	}
	if err := stdout.SetReadDeadline(time.Now().Add(patience)); err != nil {
		return nil, err
	}
	if line, err := bufio.NewReader(stdout).ReadString('\n'); !strings.HasPrefix(line, "ready ") {
		return nil, fmt.Errorf("millrace up printed %q (%w): %s", line, err, said)
	}
	c.masters, err = mastersOf(data)
	return c, err
}

// patience bounds waits for what must happen.
const patience = time.Minute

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

func mastersOf(data string) ([]string, error) {
	b, err := os.ReadFile(filepath.Join(data, "addresses.json"))
	if err != nil {
		return nil, err
	}
	var roles map[string]struct {
		GRPC string `json:"grpc"`
	}
	if err := json.Unmarshal(b, &roles); err != nil {
		return nil, err
	}
	for role, at := range roles {
		if strings.HasPrefix(role, "master") {
			return []string{at.GRPC}, nil
		}
	}
	return nil, fmt.Errorf("there is no master in %s", b)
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
	if c.proc != nil {
		err = c.proc.Terminate(patience)
	}
	return errors.Join(err, os.RemoveAll(c.dir))
}
