package e2e_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"
)

func tryLock(f *os.File, how int) error { return unix.Flock(int(f.Fd()), how|unix.LOCK_NB) }

// locked opens a file for reading, and locks it.
func (s *site) locked(name string) *os.File {
	s.t.Helper()
	f := s.open(name, os.O_RDONLY, "")
	s.ok(tryLock(f, unix.LOCK_EX))
	return f
}

// lockWaiter starts flock(1), and returns when it waits for the lock.
func (s *site) lockWaiter(name string) *exec.Cmd {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), "flock", s.path(name), "true")
	s.ok(cmd.Start())
	eventually(s.t, "flock waits", func() error {
		call, err := os.ReadFile(fmt.Sprintf("/proc/%d/syscall", cmd.Process.Pid))
		if err == nil && !strings.HasPrefix(string(call), fmt.Sprint(unix.SYS_FLOCK, " ")) {
			err = fmt.Errorf("it is in the call %s", call)
		}
		return err
	})
	return cmd
}

func lockedCounterLosesNothing(s *site) {
	s.sh(`echo 0 > n
		raise() { for i in 1 2 3 4; do flock n sh -c 'v=$(cat n); echo $((v + 1)) > n'; done; }
		raise & a=$!; raise & b=$!; raise; wait $a; wait $b`)
	s.has("n", "12\n")
}

func locksBelongToFiles(s *site) {
	s.seed("old", "f", "next")
	holder := s.locked("f")
	s.ok(s.create("f", "new").Close())
	s.ok(os.Rename(s.path("f"), s.path("g")))
	rewritten := s.open("g", os.O_RDONLY, "")
	s.fails(tryLock(s.open("g", os.O_RDONLY, ""), unix.LOCK_SH), unix.EWOULDBLOCK)
	s.ok(tryLock(s.create("f", ""), unix.LOCK_EX))

	s.ok(os.Rename(s.path("next"), s.path("g")))
	s.locked("g")
	s.fails(tryLock(rewritten, unix.LOCK_EX), unix.EWOULDBLOCK)
	s.ok(holder.Close())
	s.ok(unix.Flock(int(rewritten.Fd()), unix.LOCK_EX))
	s.ok(os.Remove(s.path("g")))
	s.ok(tryLock(s.create("g", ""), unix.LOCK_EX))

	if s.s3 == nil {
		s.ok(os.Mkdir(s.path("d"), 0o755))
		s.ok(tryLock(s.create("d/f", "text"), unix.LOCK_EX))
		s.ok(os.Rename(s.path("d"), s.path("e")))
		s.fails(tryLock(s.open("e/f", os.O_RDONLY, ""), unix.LOCK_EX), unix.EWOULDBLOCK)
	}
}

func locksOutliveFailedCommits(s *site) {
	s.seed("old", "f")
	f := s.open("f", os.O_WRONLY, "ours")
	s.ok(tryLock(f, unix.LOCK_EX))
	s.plant("f", "theirs")
	s.fails(f.Sync(), unix.ESTALE)
	s.has("f", "theirs")
	s.fails(tryLock(s.open("f", os.O_RDONLY, ""), unix.LOCK_EX), unix.EWOULDBLOCK)
}

func lockWaitersEnd(s *site) {
	s.seed("text", "f")
	holder := s.locked("f")
	var waiters []*exec.Cmd
	for range 20 { // more than the mount has readers of the kernel's requests
		waiters = append(waiters, s.lockWaiter("f"))
	}
	s.sh(`flock -w 0.01 -E 7 f true || test $? = 7; echo served > other`)
	s.ok(waiters[0].Process.Kill())
	_ = waiters[0].Wait() // it was killed
	s.ok(holder.Close())
	for _, cmd := range waiters[1:] {
		s.ok(cmd.Wait())
	}
}
