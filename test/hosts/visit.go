package hosts

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Sent returns the bytes that each host has sent so far, with headers, except to itself.
func (n *Network) Sent() (map[string]int64, error) {
	const column = 8 // behind those of what was received
	all := map[string]int64{}
	for name, h := range n.hosts {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/dev", h.holder.PID()))
		if err != nil {
			return nil, err
		}
		_, line, _ := strings.Cut(string(text), "eth0:")
		counters := strings.Fields(line)
		if len(counters) <= column {
			return nil, fmt.Errorf("%s has no eth0", name)
		}
		if all[name], err = strconv.ParseInt(counters[column], 10, 64); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// Do calls f on a thread in a host's network. The sockets that f makes stay there.
func (n *Network) Do(name string, f func() error) error { return n.hosts[name].do(f) }

func (h *host) do(f func() error) error {
	ns, err := os.Open(h.namespace())
	if err != nil {
		return err
	}
	defer ns.Close()
	return onThread(func() error {
		if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("enter the network of %s: %w", h.name, err)
		}
		return f()
	})
}

// onThread calls f on a thread that ends afterwards. That rules out the main thread, which would stay.
func onThread(f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == os.Getpid() {
			defer runtime.UnlockOSThread()
			done <- onThread(f)
			return
		}
		done <- f()
	}()
	return <-done
}
