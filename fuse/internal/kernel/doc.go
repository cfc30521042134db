// Package kernel has what the FUSE protocol demands of every kind of node: contexts for requests, handles,
// the translation of errors to errno, the table of ESTALE retries, and calls to the kernel.
//
// Invariants:
//   - A signal cancels a request only if it kills the process.
//   - The end of the mount cancels all requests, and Requests.Workers waits for the goroutines that they start.
//   - What changes nodes, open files or locks, or notifies the kernel, has entered the Gate. FORGET alone need not.
package kernel
