// Package upgrade replaces the binary of a running process, and carries open files across. It does not know
// what is in them.
//
// A request comes on a socket in the data directory (socket.go). The process first runs the new binary with its
// own arguments, as a check. Then it stops its work and calls execve(2), so that its process ID, its parent, its
// cgroup and its output stay (exec.go). Where the successor has to be in another container, it fetches the same
// files through that socket instead (transfer.go).
//
// Invariants:
//   - A successor changes nothing in what it has inherited before Process.Commit.
//   - If it fails or hangs before that, the old binary is executed again with the same files, and with the
//     configuration that it had. So only one of the two ever commits.
//   - Only root and the user of the process may ask, and only if they can reach its data directory.
//   - Messages and the manifest are JSON, and only grow.
package upgrade
