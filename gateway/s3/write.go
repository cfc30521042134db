package s3

import (
	"context"
	"net/http"
	"strings"

	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/ufskind"
)

// maxKey is the length of the longest key, as with S3.
const maxKey = 1024

// write answers the operations that need the right to write.
func (s *Server) write(ctx context.Context, c *call) error {
	switch {
	case c.sig == nil:
		return denied("Millrace's S3 gateway is read-only for requests that are not signed with one of its own keys. To write, " + useKey)
	case s.changer == nil:
		return denied("This gateway is read-only.")
	}
	if err := c.checkWriteHeaders(); err != nil {
		return err
	}
	// A table that is out of date could lead into another under-store.
	if _, err := s.buckets.fresh(ctx); err != nil {
		return err
	}
	if c.r.ContentLength == 0 && c.r.Header.Get("Expect") != "" {
		// net/http leaves this out, and botocore then misreads the connection's next answer.
		c.w.WriteHeader(http.StatusContinue)
	}
	return writeError(s.dispatchWrite(c.who.Context(ctx, "key:"+c.sig.accessKey), c))
}

func (s *Server) dispatchWrite(ctx context.Context, c *call) error {
	switch c.op {
	case opPutObject:
		return s.putObject(ctx, c)
	case opCopyObject:
		return s.copyObject(ctx, c)
	case opDeleteObject:
		return s.deleteObject(ctx, c)
	case opDeleteObjects:
		return s.deleteObjects(ctx, c)
	case opCreateUpload:
		return s.createUpload(ctx, c)
	case opUploadPart:
		return s.uploadPart(ctx, c)
	case opCopyPart:
		return s.copyPart(ctx, c)
	case opComplete:
		return s.completeUpload(ctx, c)
	case opAbortUpload:
		return s.abortUpload(ctx, c)
	case opListParts:
		return s.listParts(ctx, c)
	case opListUploads:
		return s.listUploads(ctx, c)
	case opPutTagging, opDeleteTagging:
		return s.changeTagging(ctx, c)
	case opCreateBucket: // some clients begin every upload with it
		if _, err := s.buckets.bucket(ctx, &c.who, c.bucket); err != nil {
			return err
		}
		return conflict("BucketAlreadyOwnedByYou", "Your previous request to create the named bucket succeeded and you already own it.")
	default:
		return notImplemented("Millrace's S3 gateway puts, copies and deletes objects, and does not answer this. " + askDirectly)
	}
}

// place is where a key is in the namespace.
type place struct {
	path   string
	top    string // the directory of the bucket, or of its under-store if that is further down
	mount  uint64 // see binding
	dir    bool   // the key ends with a slash, and so marks a directory
	root   bool   // that directory is the bound one
	inS3   bool
	kind   ufskind.Kind
	native bool // so it keeps the ETags and parts of uploads
	// writeBack says that changes go into the cluster's tree. It may differ between two requests.
	writeBack bool
}

// isServers reports whether changes at the place go straight to an S3 server.
func (at place) isServers() bool { return at.inS3 && !at.writeBack }

// placeOf returns the place of a key of the request's bucket, if the caller may write there.
func (s *Server) placeOf(ctx context.Context, c *call, key string) (place, error) {
	b, err := s.buckets.find(ctx, &c.who, c.bucket, key)
	if err != nil {
		return place{}, err
	}
	name, dir := strings.CutSuffix(key, "/")
	at := place{path: b.path, mount: b.mount, dir: dir, root: dir && key == b.prefix}
	at.inS3, at.writeBack = b.stores.inS3(at.path), b.stores.writesBack(at.path)
	rel, inside := strings.CutPrefix(name, b.prefix)
	switch {
	case at.root:
		return at, c.who.Authorize(access.Change{Path: at.path})
	case len(key) > maxKey:
		return at, invalid("KeyTooLongError", "Your key is too long.")
	case !inside || !isPath(rel):
		return at, invalid(codeInvalidArg, `Millrace writes no keys with an empty component, ".", ".." or NUL, and none in place of a bound directory. `+askDirectly)
	}
	if err := c.who.Authorize(access.Change{Path: b.below(rel)}); err != nil {
		return at, err
	}
	at.path, err = b.file(name)
	at.inS3, at.writeBack, at.native = b.stores.inS3(at.path), b.stores.writesBack(at.path), b.stores.isNative(at.path)
	if m := b.stores.of(at.path); m != nil {
		at.kind, at.top = ufskind.Of(m.URI), max(m.Path, b.path)
	}
	return at, err
}

// checkHeaders refuses the headers of a new object if the under-store would lose one that matters.
func (at place) checkHeaders(h map[string]string) error {
	if err := at.kind.CheckHeaders(h); err != nil {
		return notImplemented(err.Error() + ". Send the object without it, or to a bucket or a native path.")
	}
	return nil
}

// writeError translates the errors of the SDK that mean something else after a write than
// after a read.
func writeError(err error) error {
	if err == nil {
		return nil
	}
	const oneName = ". In Millrace a name is either a file or a directory."
	switch errs.KindOf(err) {
	case errs.IsDir:
		return conflict("ExistingObjectIsDirectory", err.Error()+oneName)
	case errs.NotDir:
		return conflict("ObjectParentIsFile", err.Error()+oneName)
	case errs.NoSpace:
		return &apiError{status: http.StatusInsufficientStorage, code: "InsufficientStorage", message: err.Error()}
	default:
		return err
	}
}
