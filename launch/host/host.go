// Package host sets up this host as a part of a cluster, for `millrace init`, `join` and `leave`, and
// has the agent that keeps its files up to date.
//
// Invariants:
//   - Each step can be repeated, and what is left to do follows from the files and the masters. A
//     command that was cut off is finished by running it again.
//   - The host's key never leaves it, and no token or key is ever an argument of a process.
//   - Data is deleted only after the masters have forgotten this host's worker, or if the cluster has no files of its own.
//   - Only root writes to Dir. The roles read it, and notice changes by themselves.
package host

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/time/rate"

	"millrace/client"
	"millrace/internal/daemon"
	"millrace/internal/errs"
	"millrace/internal/security"
	"millrace/internal/wait"
	"millrace/launch"
)

// Where a host keeps its files.
const (
	Dir        = "/etc/millrace"
	ConfigFile = Dir + "/host.toml"
	SecretsDir = Dir + "/secrets"

	securityDir  = Dir + "/security"
	trustFile    = securityDir + "/" + security.AuthorityFile
	keyFile      = securityDir + "/" + security.HostKeyFile
	authorityDir = Dir + "/ca"
	leavingFile  = Dir + "/leaving" // the last host has begun to delete its cluster
	stateDir     = "/var/lib/millrace"
	masterDir    = stateDir + "/master"
	workerDir    = stateDir + "/worker"
	cacheDir     = "/var/cache/millrace/ssd"
)

// retryPause is between two attempts of a step that waits for other processes.
const retryPause = 200 * time.Millisecond

var errOtherData = errs.Errorf(errs.Exists, "%s holds the data of another cluster", stateDir).
	WithHint("stop its services, and move the directory and its caches away")

// Host is this host.
type Host struct {
	launch.Deps

	settings *launch.Settings // nil until ConfigFile is read
}

// name returns that of the host in its cluster.
func (h *Host) name() string { return h.settings.Master.ID }

// load reads ConfigFile. The environment does not count, since services do not have it.
func (h *Host) load() error {
	data, err := os.ReadFile(ConfigFile)
	if err == nil {
		h.settings, err = parse(data)
	}
	return err
}

// dial connects to the masters with the most that this host may do.
func (h *Host) dial(ctx context.Context) (*client.Client, error) {
	quiet := slog.New(slog.DiscardHandler)
	through, err := h.settings.ToolSecurity(quiet)
	if err != nil {
		return nil, err
	}
	cfg := h.settings.ClientConfig(h.settings.Cluster.Masters, h.Version, through)
	cfg.RetryFor = callRetry
	return client.Dial(ctx, cfg, quiet, nil)
}

// insist repeats a step for as long as it fails in one of some ways, and logs that at times.
func (h *Host) insist(ctx context.Context, what string, step func() error, passing ...errs.Kind) error {
	began, tell := time.Now(), rate.Sometimes{Interval: time.Minute}
	for {
		err := step()
		if err == nil || !slices.Contains(passing, errs.KindOf(err)) || wait.For(ctx, retryPause) != nil {
			return err
		}
		if time.Since(began) > callRetry.Std() {
			tell.Do(func() { h.Log.WarnContext(ctx, "still waiting", "to", what, "error", err) })
		}
	}
}

// ownRole returns the role that this host has certificates for; "" if there is none.
func ownRole() security.Role {
	for _, role := range []security.Role{security.Master, security.Worker, security.Client} {
		if exists(certificateFile(role)) {
			return role
		}
	}
	return ""
}

func certificateFile(role security.Role) string {
	return filepath.Join(securityDir, string(role)+".crt")
}

// installCertificates writes those of a role, and last the one by which ownRole knows it.
func installCertificates(role security.Role, all map[string][]byte) error {
	for _, each := range role.HostRoles() {
		if err := daemon.WriteFile(certificateFile(each), all[string(each)], 0o644); err != nil {
			return err
		}
	}
	return nil
}

// writeSecret writes a file that only the roles may read. Their user owns the host's key.
func writeSecret(file string, content []byte) error {
	if err := daemon.WriteFile(file, content, 0o600); err != nil {
		return err
	}
	return os.Chown(file, ownerOf(keyFile), -1)
}

// ownerOf returns the uid of a file's owner; root's if it is not there.
func ownerOf(file string) int {
	var st syscall.Stat_t
	_ = syscall.Stat(file, &st) // as said above
	return int(st.Uid)
}

func exists(file string) bool {
	_, err := os.Lstat(file)
	return err == nil
}

// unlessAbsent returns nil for the error that a file is not there.
func unlessAbsent(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func needRoot() error {
	if os.Geteuid() != 0 {
		return errs.Errorf(errs.Permission, "this changes %s and the services of this host", Dir).
			WithHint("run it with sudo; `millrace up` serves one host without root")
	}
	return nil
}
