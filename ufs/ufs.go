package ufs

import (
	"context"
	"io"
	"iter"
	"time"

	"millrace/block"
	"millrace/internal/attr"
	"millrace/internal/objmeta"
)

// Type tells files from directories.
type Type uint8

// The types of an under-store entry.
const (
	File Type = iota + 1
	Dir
)

// Info describes one file or directory of an under-store.
type Info struct {
	// Path is below the store's root, without leading or trailing slash; the
	// root is "". Components are separated by "/" and may hold any other byte.
	Path  string
	Type  Type
	Size  int64     // bytes; 0 for directories
	MTime time.Time // zero if the store knows none (S3 prefixes)
	// Tag is the version tag of a file: equal tags mean equal bytes.
	Tag string
	// Unsettled says that the file may still change under the same tag, so that its bytes must
	// not be cached.
	Unsettled bool
	// Open says that the file is open for writing, as far as the store knows. It is Unsettled
	// for as long as that takes.
	Open bool
	// Marker says that it describes the object that marks a directory; see ListOptions.Markers.
	Marker bool
	// Class is the storage class of an object, unless that is STANDARD.
	Class string
	// Link is the target of the symbolic link that the object stands for, where its listing shows that another tool has marked it so.
	Link string
	// Attr is nil unless the store is writable and keeps attributes. Of a symbolic
	// link, the other fields describe what it leads to, or an empty file if that is nothing.
	Attr *attr.Attr
}

// Object names one version of a file.
type Object struct {
	Path   string
	Tag    string
	Length int64
	// Metadata, if not nil, is where Read puts the metadata that its response has.
	Metadata *objmeta.Metadata
	// AsFile has Read refuse an object that write-back has stored for a symbolic link, if its response tells that.
	AsFile bool
	// Signature is that of the reader's ticket, which a native under-store wants. It may be empty.
	Signature string
	// VersionID, if set, selects the object whatever has its name now; see Versioner.
	VersionID string
}

// ListOptions say what List yields.
type ListOptions struct {
	// Recursive yields every file below dir, and no directories, in byte
	// order of the path; else the children of dir, each once, in an order
	// that is the same at each call while nothing changes.
	Recursive bool
	// Ordered yields the children in the order of their keys; see Info.Key.
	Ordered bool
	// Prefix selects the names in dir that begin with it; a recursive list has what is below
	// them. It has no slash.
	Prefix string
	// After skips every path up to and including this one, in the order of a
	// recursive list; it resumes a list that was cut. Of children it skips
	// those up to this key, and implies Ordered: "d/sub/" skips the directory
	// d/sub, and "d/sub/x" does not, since there may be something behind x.
	After string
	// Want is how many entries the caller is going to take; 0: all. It is a hint for the page
	// size: the list does not end there, and fetches more if the caller goes on.
	Want int
	// Markers also yields the empty objects that mark directories, at the places of their keys:
	// that of dir itself, and in a recursive list those below it.
	Markers bool
	// LeftOut is told of what the list cannot show, at its place in the order
	// of the list, which goes on. Without it such a name is left out silently
	// if it is errs.Unsupported, and else ends the list with its error.
	LeftOut func(LeftOut)
	// Flat ends a recursive list of an object store with errs.Unsupported where the server or the
	// credentials would make it take a request for each directory.
	Flat bool
}

// LeftOut is a name at or below a listed directory that a list cannot show.
type LeftOut struct {
	// Path is below the store's root, as the under-store has it. It need not
	// be a valid path: an object's key may be "2026//1".
	Path string
	// Err says why. It is errs.Unsupported for what has no place in a tree of
	// files, such as that key or a device; any other kind is a failure, such
	// as a directory that may not be read.
	Err error
}

// Store is one under-store. All methods are safe for concurrent use.
type Store interface {
	// Stat describes path. It is errs.NotFound when there is neither a file
	// nor a directory.
	Stat(ctx context.Context, path string) (Info, error)
	// List streams what is in dir in constant memory. It ends after the
	// first error. A directory that does not exist is errs.NotFound, a file
	// is errs.NotDir. The root of an empty store is an empty directory.
	List(ctx context.Context, dir string, opts ListOptions) iter.Seq2[Info, error]
	// Read opens the bytes e of one version of a file. e lies within
	// [0, obj.Length) and is not empty. Reading yields exactly e.Length
	// bytes and then io.EOF, or an error: errs.Stale when the file no longer
	// has that version, errs.NotFound when it is gone. ctx covers the whole
	// life of the reader, which the caller closes.
	Read(ctx context.Context, obj Object, e block.Extent) (io.ReadCloser, error)
	// Close frees what the store holds. No other call may be under way.
	Close() error
}

// Observer is told what a store asks of its server: each attempt, retries
// included. Its methods must be fast and safe for concurrent use.
type Observer interface {
	// Request counts one attempt; op is OpGet, OpPut or one of their like.
	Request(op string)
	// FileBytes counts bytes of files received.
	FileBytes(n int64)
	// ListBytes counts bytes of listing answers received.
	ListBytes(n int64)
}

// ThrottleObserver is an Observer that is also told of each response that asks for fewer
// requests, such as S3's 503 SlowDown, even if a retry then succeeds.
type ThrottleObserver interface { //nolint:iface // the backends use it
	Observer
	Throttled()
}
