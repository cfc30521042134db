package ufs

import (
	"context"
	"errors"
	"io"

	"millrace/block"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// OptionWrite says whether an under-store may be changed: WriteNever, which is the
// default, WriteThrough or WriteBack.
const (
	OptionWrite  = "write"
	WriteNever   = "read-only"
	WriteThrough = "through"
	WriteBack    = "back"
)

// Writable reports whether the options of an under-store mount allow changes.
func Writable(options map[string]string) bool {
	return options[OptionWrite] == WriteThrough || options[OptionWrite] == WriteBack
}

// As returns what a store, or one that it wraps, offers beside Store, such as Writer. A wrapper
// that intercepts such calls has a method As; see Intercept.
func As[T any](s Store) (T, bool) {
	for {
		found, ok := s.(T)
		if own, has := s.(interface{ As(target any) bool }); has && !ok {
			ok = own.As(&found)
		}
		wrapper, wraps := s.(interface{ Unwrap() Store })
		if ok || !wraps {
			return found, ok
		}
		s = wrapper.Unwrap()
	}
}

// Draft names a version of a file that is being made.
type Draft struct {
	Path string
	// ID is random, of letters and digits. It is kept with the version, so that after a
	// lost answer our own success is told from that of somebody else.
	ID string
	// Attr is set on the new version, as far as the store keeps attributes. Mode, owner
	// and extended attributes that it does not name are those of the version before.
	Attr attr.Change
	// Headers are kept by object stores: "content-type", "x-amz-meta-NAME" and their
	// like, in lower case.
	Headers map[string]string
	// Amends says that it is a change of the version that it replaces, whose headers it keeps.
	// Otherwise it keeps only the content type and the encryption.
	Amends bool
	// Appends says that it is that version with bytes behind it, which a store may append in place.
	Appends bool
	// SameFile says that a program has written to the file, and not replaced its name. Its other hard links change too.
	SameFile bool
	// Type, unless it is 0, has an object store keep Attr in the object's metadata. It is the
	// S_IFMT bits of what the object stands for.
	Type uint32
	// KeepMTime lets a time that the metadata has already win over that of Attr. KeepXattrs keeps the
	// extended attributes there that Attr does not name. Both are for what other tools have stored.
	KeepMTime, KeepXattrs bool
	// MD5, if not nil, is that of the bytes of a Put. An object store refuses others.
	MD5 []byte
}

// Absent stands in place of a tag for the condition that there is no such file.
const Absent = ""

// Writer is a Store that can be changed. Unless its options are Writable, every change
// is errs.ReadOnly.
//
// Each change of a file names the version that it is meant for, by its tag or by Absent.
// If the path has something else, nothing is changed and the error is errs.Stale; after
// another error it may have been made only if that is ErrUnconfirmed or ErrOvertaken. What
// has returned nil survives a crash, and nobody sees a part of a file, unless Draft.Appends or
// Draft.SameFile has it written in place.
type Writer interface {
	// Put makes size bytes of body the file, in place of the version over. Missing
	// directories are made. body may be read more than once, and not after Put has
	// returned; if it fails, nothing is changed.
	Put(ctx context.Context, d Draft, over string, body io.ReaderAt, size int64) (Info, error)
	// Current describes the file at path, and returns the ID of the draft that made it,
	// if that is known. Without a file it is errs.NotFound, or errs.IsDir.
	Current(ctx context.Context, path string) (info Info, draftID string, err error)
	// Abandon removes whatever a Put of d may have left behind when it was killed.
	Abandon(ctx context.Context, d Draft) error
	// Rename gives from, as Stat described it, the path of to, in place of the version
	// over. A directory replaces an empty one unless over is Absent. It is
	// errs.CrossStore for a directory of an object store that is not empty.
	Rename(ctx context.Context, from Info, to Draft, over string) (Info, error)
	// Remove removes a file or an empty directory, as Stat described it. The directory
	// above it stays, as it does after Rename; with prune, that of an object store need not.
	Remove(ctx context.Context, what Info, prune bool) error
	// Mkdir makes a directory and those above it. A name that is taken is errs.Exists.
	Mkdir(ctx context.Context, path string, a attr.Change) (Info, error)
	// Probe writes and removes a hidden file. It fails if the store cannot be written,
	// and else returns what its users should know, such as that conditions are ignored.
	Probe(ctx context.Context) (warnings []string, err error)
}

// ErrUnconfirmed is in the error of a change that may have been made all the same, or may
// yet be made by a request that is still in flight.
var ErrUnconfirmed = errors.New("it is not known whether the under-store made the change")

// ErrOvertaken takes the place of errs.Stale after an attempt whose answer was lost. To
// repeat the change could make it twice, or undo what was built on it.
var ErrOvertaken = errs.E(errs.Unavailable, "", "",
	errors.New("an answer was lost, and somebody else has changed the file: it is not known whether this change was made before theirs"))

// Upload is a file that is sent in parts.
type Upload struct {
	Draft Draft
	ID    string // the under-store's
	// EqualParts says that all parts but the last must have one size.
	EqualParts bool
}

// ErrUploadLost says that an upload cannot go on, and that a new one with all parts may
// succeed: it was aborted, has other parts than were sent, or met a concurrent change.
var ErrUploadLost = errors.New("the under-store has given up the upload")

// Uploader is a Writer that takes a file in parts, in any order and again. Parts count
// from 1 to 10,000, and have 5 MiB to 5 GiB; the last may be shorter.
type Uploader interface {
	// Begin starts an upload.
	Begin(ctx context.Context, d Draft) (Upload, error)
	// PutPart sends a part and returns its receipt. body is as in Writer.Put.
	PutPart(ctx context.Context, u Upload, number int, body io.ReaderAt, size int64) (receipt string, err error)
	// CopyPart takes a part from a version that the store has; errs.Stale if it is gone,
	// errs.Unsupported if the server cannot copy.
	CopyPart(ctx context.Context, u Upload, number int, from Object, e block.Extent) (receipt string, err error)
	// Complete makes the parts from 1 on, of size bytes together, the file, in place of
	// the version over.
	Complete(ctx context.Context, u Upload, over string, receipts []string, size int64) (Info, error)
	// Abort ends an upload. One that is gone is no error.
	Abort(ctx context.Context, u Upload) error
	// Sweep aborts Millrace's uploads below the store's root that are so old that they were
	// left behind, and returns how many. It is to be called once an hour.
	Sweep(ctx context.Context) (int, error)
}

// Copier is a Writer that can make a version of the bytes of another one without being sent them.
type Copier interface {
	// Copy is Writer.Put with the bytes and the properties of from, which may be the version over
	// itself. It is errs.Stale or errs.NotFound too if from is gone. File systems take only that
	// version, whose attributes they change in place; any other is errs.Unsupported.
	Copy(ctx context.Context, from Object, to Draft, over string) (Info, error)
}

// Attributes is a Writer that keeps modes, owners, times and extended attributes.
type Attributes interface {
	// SetAttr changes attributes, those of a symbolic link itself. The tag may change.
	SetAttr(ctx context.Context, path string, c attr.Change) (Info, error)
	// Xattrs returns the extended attributes whose names begin with "user.".
	Xattrs(ctx context.Context, path string) (map[string][]byte, error)
	// Symlink makes a symbolic link; errs.Unsupported where there are none.
	Symlink(ctx context.Context, path, target string, c attr.Change) (Info, error)
}
