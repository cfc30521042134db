// Package cluster tests clusters of real processes, which package harness starts: what three masters
// promise, and what becomes of writes and locks when processes, disks and the under-store fail.
//
// The tests use the SDK in the test's own process, which sees every error, and the binary for the
// rest. They run in namespaces of their own where that can be; those on hosts share one network and
// run by themselves.
//
// A History records what clients did to the mount table and to load jobs, and tells whether the
// answers are linearizable. Command chaos uses it too.
package cluster
