// Package peer runs a file system over S3 of whoever made it as a child process:
// it prepares, mounts, warms, measures and ends it. Known lists those of others;
// Millrace is ours.
//
// Invariants: everything that a file system keeps is below the directory of its
// Place, or removed by its Clean; nothing of it runs after Stop; it is given the
// keys of the server of the Place, and no others.
package peer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/internal/child"
)

// waitTimeout bounds the start and the end of a file system.
const waitTimeout = 60 * time.Second

// Place is what is mounted, and where it keeps what.
type Place struct {
	Endpoint rig.Endpoint
	Bucket   string
	Dir      string // of its own, for caches and metadata
	Point    string // where it is mounted
	Writable bool   // it is going to be written
}

// Peer is a file system over S3. The functions return the arguments of its
// program; one that is nil is not needed.
type Peer struct {
	Name    string
	Program string // a path, or a name on PATH; empty: Name
	// Prepare runs first, once.
	Prepare func(Place) []string
	// Copies says that it has a layout of its own, in the bucket BUCKET-NAME: it gets the
	// files by its mount.
	Copies bool
	// Mount mounts it, and stays in the foreground.
	Mount func(Place) []string
	// Ready is what it prints when reads work; empty: that is when it is mounted.
	Ready string
	// Warm brings what is below some names at the mount's top into its cache.
	Warm func(p Place, names ...string) ([]string, error)
	// Unmounts says that it takes its mount away when it gets SIGTERM.
	Unmounts bool
	// Clean removes what it keeps outside of its directory.
	Clean func(Place) error
}

// Known are the file systems of others that this package can run, with their own
// defaults and a cache on the disk where they have one.
func Known() []Peer {
	return []Peer{
		JuiceFS(sqlite, "--max-fuse-io", "1M"),
		{
			Name: "geesefs",
			Mount: func(p Place) []string {
				// To complete a large upload, the server may need more than the default of 30 s.
				return []string{"-f", "--http-timeout", "10m", "--endpoint", p.Endpoint.URL, "--region", p.Endpoint.Region, p.Bucket, p.Point}
			},
		},
		{
			Name: "rclone",
			Mount: func(p Place) []string {
				return []string{
					"mount", ":s3:" + p.Bucket, p.Point, "--s3-provider", "Other", "--s3-endpoint", p.Endpoint.URL, "--s3-env-auth",
					fmt.Sprint("--read-only=", !p.Writable), "--vfs-cache-mode", "full", "--cache-dir", cacheDir(p), "--config", os.DevNull,
				}
			},
		},
	}
}

// JuiceFS keeps its metadata at the URL that meta returns, and is mounted with these options.
func JuiceFS(meta func(Place) string, options ...string) Peer {
	return Peer{
		Name:   "juicefs",
		Copies: true,
		Prepare: func(p Place) []string {
			return []string{
				"format", "--storage", "s3", "--bucket", p.Endpoint.URL + "/" + p.Bucket + "-juicefs",
				"--access-key", p.Endpoint.AccessKey, "--secret-key", p.Endpoint.SecretKey, meta(p), "bench",
			}
		},
		Mount: func(p Place) []string {
			return append([]string{"mount", meta(p), p.Point, "--cache-dir", cacheDir(p), "--no-usage-report"}, options...)
		},
		Warm: func(p Place, names ...string) ([]string, error) {
			args := []string{"warmup"}
			for _, name := range names {
				args = append(args, filepath.Join(p.Point, name))
			}
			return args, nil
		},
	}
}

func sqlite(p Place) string   { return "sqlite3://" + filepath.Join(p.Dir, "meta.db") }
func cacheDir(p Place) string { return filepath.Join(p.Dir, "cache") }

// Found returns those of Known whose programs are on PATH, and the names of the
// others.
func Found() (found []Peer, missing []string) {
	for _, p := range Known() {
		if _, err := exec.LookPath(p.Name); err != nil {
			missing = append(missing, p.Name)
			continue
		}
		found = append(found, p)
	}
	return found, missing
}

func (e Peer) program() string {
	if e.Program != "" {
		return e.Program
	}
	return e.Name
}

// environment is what a program finds the S3 server's keys in, and nothing else
// about S3 or about Millrace.
func (p Place) environment() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "AWS_") || strings.HasPrefix(v, "MILLRACE_")
	})
	return append(env, "AWS_ACCESS_KEY_ID="+p.Endpoint.AccessKey, "AWS_SECRET_ACCESS_KEY="+p.Endpoint.SecretKey,
		"AWS_REGION="+p.Endpoint.Region, "AWS_EC2_METADATA_DISABLED=true", "HOME="+p.Dir)
}

// run runs the program to its end.
func (e Peer) run(ctx context.Context, p Place, args []string) error {
	cmd := exec.CommandContext(ctx, e.program(), args...)
	cmd.Env = p.environment()
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", e.Name, args[0], err, out)
	}
	return nil
}

// Setup prepares a file system, once, and gives it the files of these sets if it
// needs them.
func (e Peer) Setup(ctx context.Context, p Place, sets ...rig.Dataset) error {
	if err := os.MkdirAll(p.Dir, 0o755); err != nil {
		return err
	}
	if e.Copies {
		err := rig.NewBare(p.Endpoint, p.Bucket+"-"+e.Name, 1).CreateBucket(ctx)
		if _, exists := errors.AsType[*types.BucketAlreadyOwnedByYou](err); err != nil && !exists {
			return err
		}
	}
	if e.Prepare != nil {
		if err := e.run(ctx, p, e.Prepare(p)); err != nil {
			return err
		}
	}
	if !e.Copies || len(sets) == 0 {
		return nil
	}
	m, err := e.Start(ctx, p)
	if err != nil {
		return err
	}
	for _, d := range sets {
		if err := rig.CopySet(ctx, p.Point, d); err != nil {
			return errors.Join(err, m.Stop())
		}
	}
	return m.Stop()
}

// Mounted is a file system that runs.
type Mounted struct {
	Peer

	proc *child.Process
	at   Place
}

// Start mounts a file system, without what it had in its cache, and returns when
// it can be read.
func (e Peer) Start(ctx context.Context, p Place) (*Mounted, error) {
	if err := errors.Join(os.RemoveAll(cacheDir(p)), os.MkdirAll(p.Dir, 0o755), os.MkdirAll(p.Point, 0o755)); err != nil {
		return nil, err
	}
	out := child.NewTail(4 << 10)
	cmd := exec.Command(e.program(), e.Mount(p)...) //nolint:noctx // ended by Stop, not by a context
	cmd.Env = p.environment()
	cmd.Stdout, cmd.Stderr = out, out
	cmd.WaitDelay = waitTimeout / 12 // for a child of its own that has the output open
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	proc, err := child.Start(cmd)
	if err != nil {
		return nil, err
	}
	m := &Mounted{Peer: e, proc: proc, at: p}
	if err := m.await(ctx, out); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w: %s", e.Name, err, strings.TrimSpace(out.String())), m.Stop())
	}
	return m, nil
}

func (m *Mounted) await(ctx context.Context, out *child.Tail) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		is, err := isMountPoint(m.at.Point)
		if err != nil {
			return err
		}
		if is && strings.Contains(out.String(), m.Ready) {
			return nil
		}
		select {
		case <-tick.C:
		case <-m.proc.Done():
			return m.proc.Ended()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func isMountPoint(dir string) (bool, error) {
	var here, above unix.Stat_t
	if err := errors.Join(unix.Stat(dir, &here), unix.Stat(filepath.Dir(dir), &above)); err != nil {
		return false, err
	}
	return here.Dev != above.Dev, nil
}

// Root returns where the files are.
func (m *Mounted) Root() string { return m.at.Point }

// WarmUp brings what is below some names at the top into the cache by the file
// system's own command. It reports false if there is none.
func (m *Mounted) WarmUp(ctx context.Context, names ...string) (bool, error) {
	if m.Warm == nil {
		return false, nil
	}
	args, err := m.Warm(m.at, names...)
	if err != nil {
		return true, err
	}
	return true, m.run(ctx, m.at, args)
}

// PIDs returns its processes: some run the mount in a child.
func (m *Mounted) PIDs() []int {
	all := []int{m.proc.PID()}
	for i := 0; i < len(all); i++ {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", all[i]))
		if err != nil {
			continue
		}
		for _, path := range threads {
			text, err := os.ReadFile(path)
			if err != nil {
				continue // that thread has ended
			}
			for word := range strings.FieldsSeq(string(text)) {
				var pid int
				if _, err := fmt.Sscan(word, &pid); err == nil {
					all = append(all, pid)
				}
			}
		}
	}
	return all
}

// CPU returns the CPU time that its processes have used so far.
func (m *Mounted) CPU() (sum time.Duration, err error) {
	for _, pid := range m.PIDs() {
		t, err := rig.CPU(pid)
		if err != nil {
			return 0, err
		}
		sum += t
	}
	return sum, nil
}

// Stop unmounts and ends the processes. File systems end in ways of their own:
// whatever status that gives, what counts is that nothing is left.
func (m *Mounted) Stop() error {
	var err error
	if m.Unmounts {
		err = m.proc.Terminate(waitTimeout)
	}
	if e := unix.Unmount(m.at.Point, unix.MNT_DETACH); !errors.Is(e, unix.EINVAL) { // that: nothing was mounted
		err = errors.Join(err, e)
	}
	timer := time.NewTimer(waitTimeout / 6)
	defer timer.Stop()
	select {
	case <-m.proc.Done():
	case <-timer.C:
		if m.proc.Running() {
			_ = m.proc.Terminate(waitTimeout)
		}
	}
	// What it started and left behind is in its group.
	if e := syscall.Kill(-m.proc.PID(), syscall.SIGKILL); !errors.Is(e, syscall.ESRCH) {
		err = errors.Join(err, e)
	}
	if m.Clean != nil {
		err = errors.Join(err, m.Clean(m.at))
	}
	return err
}
