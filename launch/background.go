package launch

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"millrace/internal/errs"
	"millrace/launch/internal/localdir"
)

const (
	// readyFDEnv names the descriptor on which a process in the background tells
	// its starter that it is ready.
	readyFDEnv = "MILLRACE_READY_FD"
	readyWord  = "ready"
	// maxLogShown bounds what a FailedError has of a log, in bytes.
	maxLogShown = 1 << 20
	// logName is the log of a process in the background, in its data directory.
	logName = "log"
)

// Background is a process that outlives the one that started it.
type Background struct {
	Warnings []string // that the user should see without reading the log
	PID      int
	LogFile  string
}

// FailedError means that a background process exited before it was ready.
type FailedError struct {
	LogFile string // empty if it was removed
	Said    []byte // what it logged
}

func (e *FailedError) Error() string {
	if e.LogFile == "" {
		return "it exited before it was ready"
	}
	return "it exited before it was ready; its log is " + e.LogFile
}

// StartBackground runs this program with args in a new session, and waits until it is ready or
// has exited. args must run a role in the foreground. Its log goes to a file in dir. If it fails,
// and dir was created for it and holds nothing else, dir is removed; the FailedError has the log.
func StartBackground(ctx context.Context, environ Environ, dir string, args []string) (b Background, err error) {
	var made localdir.Created
	made.Add(dir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return b, errs.Wrap(err, "make data directory", dir)
	}
	b.LogFile = filepath.Join(dir, logName)
	logFile, err := os.OpenFile(b.LogFile, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return b, errs.Wrap(err, "open log", b.LogFile)
	}
	defer func() { _ = logFile.Close() }()
	before, err := logFile.Seek(0, io.SeekEnd)
	if err != nil {
		return b, errs.Wrap(err, "open log", b.LogFile)
	}
	exe, err := os.Executable()
	if err != nil {
		return b, errs.Wrap(err, "find the program", "")
	}
	r, w, err := os.Pipe()
	if err != nil {
		return b, errs.Wrap(err, "make a pipe", "")
	}
	defer func() { _ = r.Close() }()
	//nolint:noctx // itself, which outlives this process
	child := exec.Command(exe, args...)
	child.Args[0] = "millrace" // not the name that this process may have been called by
	child.Stdout, child.Stderr = logFile, logFile
	child.ExtraFiles = []*os.File{w}
	// If this process is a systemd service, the child is not part of it.
	child.Env = append(environ.without(managerEnv), readyFDEnv+"=3")
	child.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	err = child.Start()
	_ = w.Close()
	if err != nil {
		return b, errs.Wrap(err, "start", exe)
	}
	stop := context.AfterFunc(ctx, func() { _ = child.Process.Signal(syscall.SIGTERM) })
	defer stop()
	line, _ := bufio.NewReader(r).ReadString('\n') // the end of the pipe is the end of the process
	if said := strings.Split(strings.TrimSpace(line), "\t"); said[0] == readyWord {
		b.PID, b.Warnings = child.Process.Pid, said[1:]
		return b, child.Process.Release()
	}
	_ = child.Wait() // it failed, and says why in its log
	said, err := readFrom(b.LogFile, before)
	if err != nil {
		return b, errs.Wrap(err, "read log", b.LogFile)
	}
	if names, _ := os.ReadDir(dir); len(made) > 0 && len(names) == 1 && len(said) < maxLogShown && os.Remove(b.LogFile) == nil {
		made.Remove()
		b.LogFile = ""
	}
	return b, &FailedError{LogFile: b.LogFile, Said: said}
}

// readFrom returns what a log has from an offset on.
func readFrom(name string, offset int64) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return io.ReadAll(io.NewSectionReader(f, offset, maxLogShown))
}

// notifyParent tells the process that started this one in the background that it is ready. It
// writes one line, in which warnings follow after tabs.
func (n *node) notifyParent() error {
	fd, err := strconv.Atoi(n.deps.Environ.Get(readyFDEnv))
	if err != nil {
		return nil //nolint:nilerr // no parent is waiting
	}
	f := os.NewFile(uintptr(fd), "ready")
	said := []string{readyWord}
	for _, w := range n.warnings {
		said = append(said, strings.Join(strings.Fields(w), " "))
	}
	_, err = f.WriteString(strings.Join(said, "\t") + "\n")
	return errors.Join(err, f.Close())
}
