// Package dispatch gives each request of the kernel to the one that answers it: by node ID to a kind of
// node (kinds.go), or by handle to an open file (files.go). It translates what is the same for all
// kinds: locks (locks.go) and the extended attributes that carry ACLs (xattr.go).
//
// Invariants:
//   - It has no state of its own.
//   - A kind gets only requests about its own nodes, which the kernel holds until the answer. Only the
//     source of a Link may be of another kind, and unknown IDs count as path nodes.
//   - The grant of a lock moves its descriptor to the newest version, and an unlock commits. A descriptor
//     that has lost a lock gets EIO.
//   - In a read-only mount, no change reaches a kind.
package dispatch
