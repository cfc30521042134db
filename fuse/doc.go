// Package fuse is the FUSE mount: it answers the kernel's requests on a directory of this host
// with the files of the cluster's namespace.
//
// It owns the configuration and the life of the mount point: clearing what a crashed run left behind,
// mounting, serving and unmounting. Names and bytes come through the Client interface. It uses go-fuse's
// raw API, because it must control which version of a file each of the kernel's nodes stands for.
//
// The work is done in the packages below internal, which filesystem.go puts together. A request is
// admitted by inflight, and observed by optrace. Then dispatch gives it to
// one of two kinds of node:
//
//   - pathfs: nodes by path, for under-stores that have no inodes
//   - treefs: nodes by inode, for native under-stores and the files that write-back holds
//
// Both build on the same parts, which shared holds for one mount:
//
//   - openfile, opendir: descriptors, with passthrough, reads, drafts and listings
//   - namecache: the masters' answers by path
//   - locktable: flock(2) and fcntl(2)
//   - fileattr: modes, owners, inode numbers and extended attributes
//   - kernel: contexts of requests, errno, ESTALE retries and notifications
//
// A mount can pass to another process on the same connection: suspend.go stops it between requests, state.go
// has what the parts save, each in its handover.go, and resume.go continues from there. For a crash, each part
// keeps records in a ledger, and turns them into that same state (crash.go).
//
// Invariants:
//   - What the kernel relies on is in the ledger before the kernel is told. A draft counts as lost unless it says otherwise.
//   - In a read-only mount or under-store, every change is EROFS.
//   - Run leaves no dead mount point behind, unless the mount was suspended for a successor.
package fuse
