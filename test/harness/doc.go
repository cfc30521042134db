// Package harness starts the program millrace for tests and benchmarks, and does to it what
// machines do: kill -9, SIGSTOP, restarts, and disks that are lost. Package hosts adds
// partitions, package relay slow and broken links, and package disk the other faults of the
// disks that Process.AddDisk hands out.
//
// A Cluster has a Process for each master, worker, mount and gateway. Each gets a loopback
// address of its own (127.x.y.n), so that all have the default ports, never collide, and keep
// their addresses over a restart. Config.Host puts them on hosts of their own instead. An Up
// is `millrace up`, on ports that the kernel chooses. NewProcess runs any other command.
//
// The package has no opinion about what must hold, and sets no timers: tests inherit theirs
// from testenv.WithProgram, and benchmarks have the defaults.
//
// Invariants:
//   - A process ends with the program that started it, however that ends.
//   - No process looks for a cloud's metadata service.
//   - Waiting for a condition takes at most a third of a processor, unless one check alone
//     takes more than half a second.
package harness
