// Package ufs owns the under-store interface: how Millrace sees the system
// that owns the data, be it an object store, HDFS or a local directory.
//
// Each kind of under-store is a sub-package (s3fs, azurefs, gcsfs, hdfsfs, localfs) and passes the
// suite in ufs/ufstest; object stores share ufs/internal/objstore. A Registry, built in cmd and passed on, maps URI schemes to them,
// and internal/ufskind declares their traits and options.
//
// Errors are classified with internal/errs: NotFound, Permission, Stale (the version asked for
// is gone), NotDir, IsDir, Unavailable, Throttled, Timeout, Invalid. An uncertain answer is
// never NotFound or Stale, because those drop a file's cached bytes: a missing bucket makes its
// files Unavailable.
//
// A native under-store (native.go) has no server: masters and workers open it by themselves.
//
// A store that can be changed is a Writer, and may be an Uploader or Attributes too. As
// finds these behind wrappers.
//
// Invariants:
//   - The tags of one version from Stat, List and Read are equal.
//   - Read yields bytes of the version asked for, exactly as many as asked
//     for, or an error; never a mix, never silently short.
//   - No path leaves the under-store's root, whatever its bytes.
//   - Every kind obeys Limits, per process.
package ufs
