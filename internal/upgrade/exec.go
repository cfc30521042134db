package upgrade

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"millrace/internal/child"
	"millrace/internal/errs"
	"millrace/internal/protocol"
)

const (
	checkTimeout = 2 * time.Minute
	ownBinary    = "/proc/self/exe"
)

// parentDeathSignal belongs to the first thread, on which variables are initialized. Another one calls execve(2).
//
//nolint:gochecknoglobals // for that reason
var parentDeathSignal = func() (signal int32) {
	_, _, _ = unix.RawSyscall(unix.SYS_PRCTL, unix.PR_GET_PDEATHSIG, uintptr(unsafe.Pointer(&signal)), 0) //nolint:gosec // as prctl(2) wants it
	return signal
}()

// Executable returns a path of the binary that this process runs, also if another has taken its name.
func Executable() (string, error) {
	name, err := os.Executable()
	named, _ := os.Stat(name)
	if own, _ := os.Stat(ownBinary); err != nil || os.SameFile(named, own) {
		return name, err
	}
	return ownBinary, nil
}

// Check runs a binary with the arguments of this process, and fails unless it could take over its state.
func (p *Process) Check(ctx context.Context, binary string) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	answer, said := child.NewTail(len(checkPassed)), child.NewTail(1<<10)
	cmd := exec.CommandContext(ctx, binary)
	cmd.Args, cmd.Env = p.argv, append(slices.Clone(p.environ), checkEnv+"="+strconv.Itoa(protocol.Number))
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = answer, said, time.Second
	if err := cmd.Run(); err != nil || answer.String() != checkPassed {
		return fmt.Errorf("%s cannot take over: %s", binary, cmp.Or(strings.TrimSpace(said.String()), cmp.Or(err, errors.New("it did not answer the check")).Error()))
	}
	return nil
}

// Prepare returns the Files with which each State begins. from, unless it is nil, gets the Outcome.
func Prepare(from *Conn) (Files, error) {
	binary, err := os.OpenFile(ownBinary, unix.O_PATH, 0)
	if err != nil {
		return nil, err
	}
	if from == nil {
		return Files{oldBinary: {binary}}, nil
	}
	reply, err := Dup(from.socket)
	if err != nil {
		return nil, errors.Join(err, binary.Close())
	}
	return Files{oldBinary: {binary}, requester: {reply}}, nil
}

// Exec replaces this process by a binary. If ctx has ended, that stops when it has taken over. It returns only if
// the old binary cannot be executed either.
func (p *Process) Exec(ctx context.Context, binary string, s State) error {
	m := p.manifestOf(s)
	return p.revert(ctx, m, p.exec(ctx, binary, m))
}

func (p *Process) manifestOf(s State) *manifest {
	name, _ := os.ReadFile("/proc/self/comm") // else it is named after its file
	return &manifest{State: s, Config: p.config, Args: []byte(strings.Join(p.argv, "\x00")), Name: bytes.TrimSpace(name)}
}

// Revert has the old binary continue, if this process has replaced it and has not committed. Else it returns why.
func (p *Process) Revert(ctx context.Context, why error) error {
	if p == nil {
		return why
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if m := p.inherited; m != nil && m.Failure == "" && p.predecessor == nil {
		return p.revert(ctx, m, cmp.Or(why, errors.New("it has ended")))
	}
	return why
}

func (p *Process) revert(ctx context.Context, m *manifest, why error) error {
	m.Failure = fmt.Sprintf("the new binary did not start, so the old one continues: %.2000v", why)
	return errors.Join(why, p.exec(ctx, pathOf(m.Files[oldBinary][0]), m))
}

// leaveOpen returns the manifest as a file. Its Files stay open in a program that is executed.
func (m *manifest) leaveOpen(ctx context.Context) (*os.File, error) {
	m.Stop, m.Descriptors = m.Stop || ctx.Err() != nil, make(map[string][]uintptr)
	for name, group := range m.Files {
		for _, f := range group {
			m.Descriptors[name] = append(m.Descriptors[name], keepOpen(f))
		}
	}
	return m.write()
}

func (m *manifest) write() (*os.File, error) {
	f, err := MemoryFile()
	if err != nil {
		return nil, err
	}
	if err := json.NewEncoder(f).Encode(m); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// pass returns an environment with a variable that names a file, if there is one, which then stays open.
func pass(environ []string, name string, f *os.File) []string {
	if f == nil {
		return environ
	}
	return append(slices.Clip(environ), fmt.Sprint(name, "=", keepOpen(f)))
}

func (p *Process) exec(ctx context.Context, binary string, m *manifest) error {
	f, err := m.leaveOpen(ctx)
	if err != nil {
		return err
	}
	defer f.Close()
	args := strings.Split(string(m.Args), "\x00")
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer runtime.KeepAlive(m)
	_ = unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(parentDeathSignal), 0, 0, 0) // the signal is valid
	return errs.Wrap(unix.Exec(binary, args, pass(pass(p.environ, manifestEnv, f), supervisorEnv, p.supervisor)), "execute", binary)
}

func keepOpen(f *os.File) uintptr {
	_, _ = unix.FcntlInt(f.Fd(), unix.F_SETFD, 0) // fails only for a closed one
	return f.Fd()
}
