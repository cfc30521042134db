// Package mounts manages the under-store mount table: it checks options, probes an
// under-store before a change is committed, and reports which under-stores fail.
//
// Invariants:
//   - Options that do not work are never committed, and a change that fails uses no feature.
//   - A mount ID, from which the names of cached pages are made, is that of one under-store
//     for ever. Bound again, the under-store may get its ID back (rebind.go).
package mounts
