package client

import (
	"millrace/internal/errs"
	"millrace/internal/size"
)

// The kinds of errors that this package returns. errors.Is finds the kind of an
// error, however it was wrapped:
//
//	if errors.Is(err, client.ErrStale) { ... }
//
// The comments say what the caller can do. Where comments of this package say
// errs.Stale, they mean ErrStale, and so on. Some kinds are known to the standard
// library too, and then its own sentinel is found as well, such as
// fs.ErrNotExist for ErrNotFound.
//
// Calls and reads that fail because something is away for a moment have been
// repeated before the error is returned, for Config.RetryFor and
// Config.ReadRetryFor.
var (
	// ErrStale says that the file has changed or was deleted since it was opened,
	// or since the Entry was made. Open the path again to read what is there now:
	// a File never mixes the bytes of two versions.
	ErrStale error = errs.Stale

	// ErrNotFound says that nothing has this name: no file, directory, load job or
	// under-store mount. It is fs.ErrNotExist as well. NotFoundUntil says for how
	// long there is no use in asking again.
	ErrNotFound error = errs.NotFound
	// ErrExists says that the name is taken. Choose another, or remove what has
	// it. It is fs.ErrExist as well.
	ErrExists error = errs.Exists
	// ErrIsDir says that the path is a directory, and the call wants a file: list
	// it instead.
	ErrIsDir error = errs.IsDir
	// ErrNotDir says that the path, or what is before its last slash, is a file,
	// and the call wants a directory.
	ErrNotDir error = errs.NotDir
	// ErrNotEmpty says that there is still something in what is to be removed.
	// Remove that first.
	ErrNotEmpty error = errs.NotEmpty

	// ErrInvalid says that the call itself is wrong: a path that does not begin
	// with a slash, a negative offset, a File or Client that is closed. Repeating
	// it cannot help. It is fs.ErrInvalid as well.
	ErrInvalid error = errs.Invalid
	// ErrUnsupported says that this cluster or this under-store does not offer
	// what was asked for.
	ErrUnsupported error = errs.Unsupported
	// ErrArchived says that the object has to be restored in its under-store before it can
	// be read. It is ErrUnsupported as well.
	ErrArchived error = errs.Archived
	// ErrIncompatible says that the cluster speaks another protocol number. Build the program
	// again with the SDK of the cluster's version.
	ErrIncompatible error = errs.Incompatible
	// ErrPermission says that the under-store or Millrace refuses access. The user's
	// grants, or the keys and rights of the under-store mount, need a look, not the
	// program. It is fs.ErrPermission as well.
	ErrPermission error = errs.Permission
	// ErrReadOnly says that nothing can be written there. It is fs.ErrPermission as
	// well.
	ErrReadOnly error = errs.ReadOnly
	// ErrCrossStore says that this cannot be renamed in one step: it is a directory of
	// S3 that is not empty, or the new name is in another under-store. Copy and remove it
	// instead.
	ErrCrossStore error = errs.CrossStore

	// ErrUnavailable says that no master, no worker or not the under-store could
	// be reached, or could serve, within the time that the Config gives. The same
	// call may succeed later.
	ErrUnavailable error = errs.Unavailable
	// ErrThrottled says that the under-store asks for fewer requests. Wait, and go
	// on with fewer at once.
	ErrThrottled error = errs.Throttled
	// ErrTimeout says that the deadline passed first, that of the context or one
	// of the Config. The same call may succeed with more time. It is
	// context.DeadlineExceeded as well.
	ErrTimeout error = errs.Timeout
	// ErrCanceled says that the context was canceled, or the Client closed, before
	// the call ended. It is context.Canceled as well.
	ErrCanceled error = errs.Canceled
	// ErrNotLeader says that a master does not lead, and another may. The Client
	// looks for the leader by itself, so that this is seen only where none was
	// found in time, as ErrUnavailable is. The same call may succeed later.
	ErrNotLeader error = errs.NotLeader
	// ErrBusy says that something is in use, such as a worker that is to be
	// forgotten and still answers. End that use first.
	ErrBusy error = errs.Busy
	// ErrNoSpace says that no space can be freed, in a cache or on a disk. Free some
	// of it, or give it more.
	ErrNoSpace error = errs.NoSpace
	// ErrNotCached says that the bytes are in no cache, and that the call did not
	// want them fetched. Read the file, or load it, to have them cached.
	ErrNotCached error = errs.NotCached

	// ErrCorrupt says that bytes do not match their checksum. Nothing of them was
	// returned. Workers replace what is damaged in their caches, so the same read
	// may succeed later; if it does not, the object itself needs a look.
	ErrCorrupt error = errs.Corrupt
	// ErrInternal says that Millrace broke a promise of its own. Please report it,
	// with the error's text.
	ErrInternal error = errs.Internal
)

// Duration is how Config has times:
//
//	cfg.RetryFor = client.Duration(10 * time.Second)
type Duration = size.Duration
