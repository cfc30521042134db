package consensus

import (
	"os"
	"path/filepath"
	"time"

	"millrace/cachemaster/internal/await"
	"millrace/internal/diskprobe"
)

// The library sends heartbeats beside its writes, so a leader whose disk hangs would lead for ever. Such
// a node is suspended: it cuts itself off from the others, who then elect another one.

const (
	// probeFile is overwritten in place like the log, and so waits for no other file's data.
	probeFile = "probe"
	// probeTimeout leaves time for an election within 15 s.
	probeTimeout = 8 * time.Second
)

// The severities of a disk's faults. Masters send them to each other.
const (
	nearlyFull = 1 + iota
	full
	unusable
)

func (n *Node) newMonitor() *diskprobe.Monitor {
	return diskprobe.New(diskprobe.Config{
		Dir: n.deps.Dir, Timeout: probeTimeout, Changed: n.diskChanged, Log: n.deps.Log,
		Probe: func() error { return diskprobe.Write(filepath.Join(n.deps.Dir, probeFile), os.O_CREATE) },
	})
}

// diskChanged does not suspend the only voter, which goes on serving reads.
func (n *Node) diskChanged() {
	suspend := n.disk.Err() != nil && !n.Alone()
	if n.suspended.Swap(suspend) == suspend {
		return
	}
	n.conns.refuse(suspend)
	await.Poke(n.suspensions)
	if suspend && n.deps.OnSuspend != nil {
		n.deps.OnSuspend()
	}
}

// DiskErr says that the disk hangs or fails; it is nil if it works. It never waits.
func (n *Node) DiskErr() error { return n.disk.Err() }

// Suspended is DiskErr for a node that has cut itself off because of it.
func (n *Node) Suspended() error {
	if !n.suspended.Load() {
		return nil
	}
	return n.disk.Err()
}

// SuspendedCh delivers a value when a suspension has begun or ended. LeaderCh may be silent meanwhile.
func (n *Node) SuspendedCh() <-chan struct{} { return n.suspensions }

// DiskFault says what is wrong with the disk, and how bad that is; "" and 0 if all is well. It never waits.
func (n *Node) DiskFault() (text string, severity uint32) {
	if err := n.disk.Err(); err != nil {
		return err.Error(), unusable
	}
	switch severity = n.shortage.Load(); severity {
	case nearlyFull:
		text = "the disk of " + n.deps.Dir + " is nearly full"
	case full:
		text = "the disk of " + n.deps.Dir + " is full"
	}
	return text, severity
}
