// Package launch starts and supervises the roles of Millrace: a master, worker, mount,
// gateway or CSI driver in this process, or, as `millrace up` does, a whole cluster on one
// host. It owns the settings of all roles, their listeners and directory locks, and the order
// in which they start and stop.
//
// It prints nothing, parses no command line, and never exits. Its errors carry hints that
// name the flags and keys with which to fix them.
//
// The packages below it:
//   - internal/up decides what `up` starts, and owns what it records in its data directory.
//   - internal/supervisor restarts the instances that are processes of their own.
//   - internal/memtier sets up a worker's memory tier.
//   - process runs roles as processes that tests and benchmarks can kill, pause and measure.
//
// Invariants:
//   - All listeners of a process are open before its first role starts, so that a port
//     conflict is reported before anything has happened.
//   - One process at a time uses a data directory; it holds the directory's lock.
//   - When Up or a Run function returns, all that it started has ended, and its mount is gone.
package launch
