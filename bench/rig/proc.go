package rig

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// CPU returns the CPU time that a process has used so far, in user and kernel
// mode, all its threads together, ended ones too. It is the process's CPU
// clock, which is far finer than the ticks of /proc/PID/stat.
func CPU(pid int) (time.Duration, error) {
	const perProcessSched = 2 // CPUCLOCK_SCHED of the whole process
	var t unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|perProcessSched), &t); err != nil {
		return 0, fmt.Errorf("CPU clock of process %d: %w", pid, err)
	}
	return time.Duration(t.Nano()), nil
}

// MachineCPU returns the time for which the machine's processors have been busy so far, with kernel
// threads and interrupts. The kernel samples it at each tick, and reports it in steps of 10 ms.
func MachineCPU() (time.Duration, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, err
	}
	stat, err := proc.Stat()
	all := stat.CPUTotal
	return time.Duration((all.User + all.Nice + all.System + all.IRQ + all.SoftIRQ) * float64(time.Second)), err
}

// PeakRSS returns the most memory that a process held so far, in bytes.
func PeakRSS(pid int) (int64, error) { return statusBytes(pid, "VmHWM") }

// AnonymousRSS returns the memory that a process holds now, without mapped files, in bytes.
func AnonymousRSS(pid int) (int64, error) { return statusBytes(pid, "RssAnon") }

// Written returns the bytes that a process has written to disks so far, or left to the kernel to write.
func Written(pid int) (int64, error) { return procValue(pid, "io", "write_bytes") }

func statusBytes(pid int, key string) (int64, error) {
	kib, err := procValue(pid, "status", key)
	return kib << 10, err
}

func procValue(pid int, file, key string) (int64, error) {
	path := fmt.Sprintf("/proc/%d/%s", pid, file)
	b, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(b)) {
		if value, ok := strings.CutPrefix(line, key+":"); ok {
			return strconv.ParseInt(strings.Fields(value)[0], 10, 64)
		}
	}
	return 0, fmt.Errorf("no %s in %s", key, path)
}

// Descendants returns the children of a process, and theirs.
func Descendants(pid int) (all []int) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid)) // the pattern is valid
	for _, path := range threads {
		text, _ := os.ReadFile(path) // the thread may have ended
		for word := range strings.FieldsSeq(string(text)) {
			if child, err := strconv.Atoi(word); err == nil {
				all = append(append(all, child), Descendants(child)...)
			}
		}
	}
	return all
}

// ChildrenCPU returns the CPU time of the children of this process that have ended.
func ChildrenCPU() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_CHILDREN, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
