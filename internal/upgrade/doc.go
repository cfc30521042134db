// Package upgrade replaces a running process, by another binary or after a crash, and carries open files across.
// It does not know what is in them.
//
// A request comes on a socket in the data directory (socket.go). The process first runs the new binary with its
// own arguments, as a check. Then it stops its work and calls execve(2), so that its process ID, its parent, its
// cgroup and its output stay (exec.go). Where the successor has to be in another container, it fetches the same
// files through that socket instead (transfer.go).
//
// The process is the child of a supervisor (supervisor.go), with which it deposits the files that are to outlast a
// crash (deposit.go). The supervisor is never upgraded, and so does as little as it can.
//
// Invariants:
//   - A successor changes nothing in what it has inherited before Process.Commit.
//   - If it fails, hangs or crashes before that, the old binary is executed again with the same files, and with the
//     configuration that it had. So only one of the two ever commits.
//   - A deposit is read by the binary that has made it. The child dies with its supervisor.
//   - Only root and the user of the process may ask, and only if they can reach its data directory.
//   - Messages and the manifest are JSON, and only grow.
package upgrade
