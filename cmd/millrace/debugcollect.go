package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// commandTimeout bounds each command whose output goes into a report.
	commandTimeout = 30 * time.Second
	// pageTime is the extra time for a page of a process that has answered /healthz. It has to
	// redact the page, and reports are often taken on overloaded hosts.
	pageTime = 30 * time.Second
	// logTail is how much of a log file's end goes into it, in bytes.
	logTail = 4 << 20
)

// collect fills the archive.
func (r *bugReport) collect(ctx context.Context) {
	var all errgroup.Group
	all.SetLimit(surveyParallel)
	for name, command := range r.commands() {
		all.Go(func() error {
			out, err := r.output(ctx, command)
			r.archive.add(name, out, err)
			return nil
		})
	}
	for _, o := range r.survey.servers {
		all.Go(func() error {
			r.collectRole(ctx, o)
			return nil
		})
	}
	r.collectHost()
	_ = all.Wait() // they return no error
}

// commands returns the commands whose output is collected, by the name of its file. Our own
// run as processes too, so that one which hangs in a dead mount can be ended.
func (r *bugReport) commands() map[string][]string {
	v := &r.survey
	own := func(args ...string) []string {
		return slices.Concat([]string{"/proc/self/exe"}, args, []string{"--output=json", "--config=" + r.config})
	}
	all := map[string][]string{"host/version.json": own("version"), "host/config.json": own("config", "show")}
	if _, err := os.Stat("/run/systemd/system"); err == nil {
		all["host/journal.txt"] = []string{"journalctl", "--no-pager", "--output=short-iso", "--lines=10000", "--unit=millrace*"}
	}
	masters := "--masters=" + strings.Join(v.masters, ",")
	if len(v.masters) > 0 {
		doctor := own("doctor", masters)
		for _, dir := range v.dataDirs {
			doctor = append(doctor, "--data-dir="+dir)
		}
		all["host/doctor.json"] = doctor
	}
	if v.status != nil {
		all["cluster/status.json"] = own("status", masters)
		all["cluster/masters.json"] = own("masters", "ls", masters)
		all["cluster/jobs.json"] = own("jobs", "ls", masters)
		all["cluster/schedules.json"] = own("jobs", "schedules", masters)
	}
	return all
}

// output runs a command. One that printed something has not failed: doctor exits with 1
// when it finds a problem.
func (r *bugReport) output(ctx context.Context, command []string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	if command[0] == "/proc/self/exe" {
		cmd.Args[0] = "millrace"
	}
	cmd.Env, cmd.Stderr, cmd.WaitDelay = r.app.environ, &stderr, time.Second
	out, err := cmd.Output()
	if err != nil && len(out) == 0 {
		return nil, fmt.Errorf("%w: %s", cmp.Or(ctx.Err(), err), bytes.TrimSpace(stderr.Bytes()))
	}
	return out, nil
}

func (r *bugReport) collectRole(ctx context.Context, o opsAddress) {
	if _, err := r.survey.ask(ctx, o, http.MethodGet, "/healthz", 0); err != nil {
		r.archive.miss(o.String(), err)
		return
	}
	dir := url.PathEscape(o.role) + "/" + url.PathEscape(strings.NewReplacer(":", "_", "..", "_").Replace(cmp.Or(o.id, o.address))) + "/"
	for name, page := range map[string]string{
		"metrics.txt": "/debug/metrics", "config.toml": "/debug/config", "log.txt": "/debug/log",
		"goroutines.txt": "/debug/pprof/goroutine?debug=1", "heap.pprof": "/debug/pprof/heap",
	} {
		content, err := r.survey.ask(ctx, o, http.MethodGet, page, pageTime)
		r.archive.add(dir+name, content, err)
	}
	if r.cpu == 0 {
		return
	}
	page := fmt.Sprintf("/debug/pprof/profile?seconds=%.0f", r.cpu.Std().Seconds())
	profile, err := r.survey.ask(ctx, o, http.MethodGet, page, r.cpu.Std()+pageTime)
	if err != nil && strings.Contains(err.Error(), "already in use") {
		r.archive.add(dir+"cpu.txt", []byte("This process was being profiled already. The roles of one `up` share one cpu.pprof.\n"), nil)
		return
	}
	r.archive.add(dir+"cpu.pprof", profile, err)
}

// collectHost adds what the kernel says of this host, and the log files of processes in
// the background, which are there after a crash too.
func (r *bugReport) collectHost() {
	for _, name := range []string{"/proc/version", "/proc/meminfo", "/proc/loadavg", "/proc/self/limits", "/etc/os-release"} {
		if content, err := os.ReadFile(name); !errors.Is(err, fs.ErrNotExist) {
			r.archive.add("host/"+filepath.Base(name)+".txt", content, err)
		}
	}
	mounts, err := os.ReadFile("/proc/self/mounts")
	ours := slices.DeleteFunc(slices.Collect(bytes.Lines(mounts)), func(line []byte) bool { return !bytes.Contains(line, []byte(" fuse.millrace ")) })
	r.archive.add("host/mounts.txt", bytes.Join(ours, nil), err)
	for _, dir := range r.survey.dirs {
		if content, err := tailOf(filepath.Join(dir, "log")); !errors.Is(err, fs.ErrNotExist) {
			r.archive.add("host/logs"+dir+"/log.txt", content, err)
		}
	}
}

// tailOf returns the last whole lines of a file. It follows no link, since root may be
// reading another user's directory.
func tailOf(name string) ([]byte, error) {
	f, err := os.OpenFile(name, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	from := max(info.Size()-logTail, 0)
	content, err := io.ReadAll(io.NewSectionReader(f, from, logTail))
	if from > 0 { // half of a secret would not be recognized
		_, content, _ = bytes.Cut(content, []byte("\n"))
	}
	return content, err
}
