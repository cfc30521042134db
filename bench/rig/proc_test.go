package rig

import (
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"
	"time"

	"millrace/internal/must"
)

func TestCPU(t *testing.T) {
	before, self := mustCPU(t, os.Getpid()), selfCPU(t)
	for sum := 0; selfCPU(t)-self < 20*time.Millisecond; sum++ { // burns what is to be seen
		runtime.KeepAlive(sum)
	}
	if grown := mustCPU(t, os.Getpid()) - before; grown < 20*time.Millisecond {
		t.Errorf("CPU grew by %v", grown)
	}
	cmd := exec.CommandContext(t.Context(), "sleep", "60")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if used := mustCPU(t, cmd.Process.Pid); used > time.Second {
		t.Errorf("a process that sleeps used %v", used)
	}
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	if _, err := CPU(cmd.Process.Pid); err == nil {
		t.Error("a process that is gone has a CPU time")
	}
}

func TestMachineCPUIncludesOtherProcesses(t *testing.T) {
	before, err := MachineCPU()
	must.OK(t, err)
	self := selfCPU(t)
	_ = exec.CommandContext(t.Context(), "sh", "-c", "ulimit -t 1; while :; do :; done").Run() // the limit kills it
	after, err := MachineCPU()
	must.OK(t, err)
	if grown := after - before - (selfCPU(t) - self); grown < time.Second/2 {
		t.Errorf("another process has used a second, and the machine's CPU grew by %v", grown)
	}
}

func mustCPU(t *testing.T, pid int) time.Duration {
	t.Helper()
	d, err := CPU(pid)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func selfCPU(t *testing.T) time.Duration {
	t.Helper()
	var u syscall.Rusage
	must.OK(t, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
