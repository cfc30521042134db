// Package localfs is the under-store kind of a directory of this host, or of a
// file system that is mounted on it (NFS, Lustre, CephFS).
//
// The version tag is inode, change time in ns and length. The kernel's change time has the
// grain of its clock tick, so a file whose time stamps are within 2 s of the stat is Unsettled.
//
// Symbolic links that stay below the root are followed, in listings too, as
// long as they do not lead back to a directory that the listing is in. They may
// be relative or absolute, and name the root in any way that this host knows
// (host.go). Stat answers errs.Permission for a link that leaves the root,
// errs.NotFound for broken links, sockets, pipes and devices.
//
// A list skips what it cannot show, and reports it to ufs.ListOptions.LeftOut: links that it
// does not follow, sockets, pipes and devices as errs.Unsupported, a directory that may not be
// read or fails with its error. A failure of the whole file system or of this process ends the
// list.
//
// The client of a network file system caches attributes, NFS for up to a minute. Stat and Read
// therefore force a request to its server (statx.go). A list, which would need one for each
// name, uses the cached attributes.
//
// All names have their attributes. A read-only store shows a link as what it leads to (follow.go). In a writable
// one, Stat and lists of one level show every symbolic link (attr.go). A file is written under a hidden name, synced, and renamed
// (write.go). An append, and a write to a file with several hard links, is made in place (inplace.go).
//
// Invariants:
//   - A version is compared and replaced under an flock of its directory (place.go). A write in place
//     exchanges that for a lock of the file.
//   - No file is given the setuid or setgid bit.
//   - Every name is looked up below the root component by component, and the
//     kernel follows no link (tree.go): one that is swapped in at any moment
//     does not lead out.
//   - Read checks the version at open and after each read, so it never returns bytes of another
//     version.
//   - A list keeps at most 65,536 names per directory level in memory, and
//     twice that while it reads a directory. A larger directory is read again
//     for each further 65,536.
package localfs
