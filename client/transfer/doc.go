// Package transfer copies, moves and removes files and directory trees in a Millrace
// namespace. It is the engine of the commands get, put, mv and rm.
//
// [Get] downloads, [Put] and [PutStream] upload, [Move] renames or moves, and [Remove]
// deletes. [Diff] compares two trees. Paths of the namespace are absolute. All but Get and Diff need an under-store with
// write=through.
//
// # Failures
//
// Several files are handled at once, and a file that fails does not stop the others. It
// is reported to [Options.OnError], and at the end the function returns an error that
// matches [ErrIncomplete]. Any other error means that the transfer could not start or
// was aborted: the context ended, the local disk is full, or 32 files in a row failed
// for a reason such as an unreachable cluster. The returned [Stats] always count what
// was done.
//
// Errors match those of package client, such as [client.ErrNotFound]. Their hints name
// the flags of the command line.
//
// # Guarantees
//
//   - A destination file appears only when it is complete. A tree is not transferred
//     atomically, but an interrupted transfer can be repeated.
//   - Each file is one version of its source. A name that cannot be copied is a failure.
//   - Move removes a source only after its copy is stored, and only the version that
//     it copied.
//   - Move and Remove act on symbolic links themselves, and never follow them.
//   - When a function returns, no callback is running and none will be called.
package transfer
