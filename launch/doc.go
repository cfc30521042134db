// Package launch starts the roles of Millrace and looks after them: a master, a
// worker or a mount in this process, and, as `millrace up` does, a whole cluster on
// one host, in this process or in several. It owns what that takes: the settings of
// all roles, which ports and instances there are, how large the cache is where
// nobody says it, what a data directory belongs to and who has its lock, and the
// order in which everything starts, is watched and stops.
//
// It prints nothing, knows no command line, and never exits. What goes wrong is an
// error, whose advice names the flags and keys of the commands that can mend it.
//
// Package launch/process is for those who want each role as a process that they can
// kill, pause and measure.
//
// Invariants:
//   - All listeners of a process are open before its first role starts, so that a
//     port in use is told while nothing has happened yet.
//   - One process at a time uses a data directory, by its lock.
//   - A data directory belongs to one under-store, and keeps the masters and the
//     addresses of its first start. A first start that fails leaves nothing behind,
//     in the cache directories either, and removes nothing that was there before.
//   - When a function that runs something returns, all that it started has ended,
//     and a mount is gone.
//   - An instance that is a process of its own ends with the one that started it,
//     and is started again when it ends by itself, unless it never was ready.
package launch
