package objstore

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"millrace/block"
	"millrace/ufs"
)

// Bucket is the requests of one cloud. Keys include the store's prefix.
//
// Errors have their kinds and hints, but name neither the operation nor the key. A method that takes a
// Condition makes one attempt, and returns a *Failure if another may follow. The others retry by themselves.
type Bucket interface { //nolint:interfacebloat // it is the whole seam
	Lister
	Head(ctx context.Context, key string, opts HeadOptions) (Head, error)
	// Get returns the stored bytes e of obj, which has this key, after Config.Accept has checked the answer.
	Get(ctx context.Context, key string, obj ufs.Object, e block.Extent) (io.ReadCloser, error)

	// Abilities says what the server does with a kind of request. It is called for each one.
	Abilities(ctx context.Context, r Request) (Abilities, error)
	// Put does not read body after it has returned.
	Put(ctx context.Context, key string, body *io.SectionReader, properties http.Header, c Condition) (Written, error)
	Copy(ctx context.Context, from, to string, properties http.Header, onFrom, onTo Condition) (Written, error)
	Delete(ctx context.Context, key string, c Condition) error

	// Begin starts an upload in parts. lasting says that Sweep should find it, even if that costs a request.
	Begin(ctx context.Context, key string, properties http.Header, lasting bool) (id string, err error)
	PutPart(ctx context.Context, u Upload, number int, body *io.SectionReader) (receipt string, err error)
	CopyPart(ctx context.Context, u Upload, number int, from Object, e block.Extent, onFrom Condition) (receipt string, err error)
	// Complete needs the properties only with Config.LateProperties.
	Complete(ctx context.Context, u Upload, receipts []string, size int64, properties http.Header, c Condition) (Written, error)
	// Abort succeeds if the upload is gone already.
	Abort(ctx context.Context, u Upload) error
}

// Lister is the part of a Bucket that lists.
type Lister interface {
	List(ctx context.Context, q Query) (*Page, error)
}

// BatchDeleter is a Bucket that deletes many objects in one request.
type BatchDeleter interface {
	// DeleteMany returns the keys that are known to be gone. It may skip some, and ignore their ETags.
	DeleteMany(ctx context.Context, objects []Object) (map[string]bool, error)
}

// Prober is a Bucket that has more to find out than whether it can be written; see ufs.Writer.
type Prober interface {
	Probe(ctx context.Context) (warnings []string, err error)
}

// Sweeper is a Bucket whose uploads stay until somebody aborts them.
type Sweeper interface {
	// Sweep aborts those that are older than Config.AbortAfter, and returns how many.
	Sweep(ctx context.Context) (int, error)
}

// Inheritor is a Bucket whose objects have properties that a HEAD does not show as they were set.
type Inheritor interface {
	// Inherit corrects those that an object passes on to the one that a request makes. With whole it adds the
	// tags and the ACL. tagged says that the HEAD has counted some.
	Inherit(ctx context.Context, key string, properties http.Header, whole, tagged bool, r Request) error
}

// ACLHolder is a Bucket whose objects may have ACLs.
type ACLHolder interface {
	// HasACLs is false where it is known that none can be kept.
	HasACLs(ctx context.Context) bool
}

// ACLKeeper is a Bucket that takes no ACLHeader with a write.
type ACLKeeper interface {
	ACLHolder
	// CheckACL fails if SetACL would after a write of key.
	CheckACL(ctx context.Context, key, acl string) error
	// SetACL gives a version an ACL, and returns its tag after that. It does nothing to another version.
	SetACL(ctx context.Context, key, tag, acl string) (string, error)
	// Move renames an object that has an ACL. The object keeps that, and its tag.
	Move(ctx context.Context, from, to string, onFrom, onTo Condition) error
}

// NoBucket marks the cause of a request to a bucket that does not exist, whose kind is errs.Unavailable.
func NoBucket(cause error) error { return &noBucketError{cause} }

type noBucketError struct{ error }

// ErrNoResult is an answer of success that does not say what was made. Servers begin
// such an answer before they have done the work, and front ends make it up.
var ErrNoResult = errors.New("the server's answer has no result")

// HeadOptions say what a HEAD asks for.
type HeadOptions struct {
	VersionID string // "": the latest
	Checksums bool
}

// Head is the answer to a HEAD.
type Head struct {
	Object

	Header http.Header // with the properties
	Now    time.Time   // when the server answered, by its own clock
}

// Written is what an answer says of the object that the request made. Without an ETag it
// is no proof that there is one.
type Written struct {
	ETag string
	At   time.Time
}

// Upload names an upload in parts.
type Upload struct{ Key, ID string }
