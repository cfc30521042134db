// Package s3call describes the requests that the S3 gateway does not answer from the cache, and
// has forwarded to an S3 under-store. The leader sends them with the under-store's credentials; a
// worker sends those that carry a part of an upload.
//
// Invariants:
//   - The operations, their parameters and their headers are a closed list, which whoever holds
//     the credentials checks. None reads an object's data, or changes an old version, an ACL or a
//     bucket.
//   - A request names objects by paths, so that grants apply to it.
//   - Of a refusal only code and message are passed on: the rest may show the credentials.
package s3call

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"millrace/internal/errs"
	"millrace/internal/objmeta"
)

// Op is an operation, by S3's name if that has one.
type Op string

// The operations.
const (
	HeadObject    Op = "HeadObject"
	GetAttributes Op = "GetObjectAttributes"
	GetTagging    Op = "GetObjectTagging"
	PutTagging    Op = "PutObjectTagging"
	DeleteTagging Op = "DeleteObjectTagging"
	CopyObject    Op = "CopyObject"

	HeadMarker   Op = "HeadMarker"
	PutMarker    Op = "PutMarker"
	DeleteMarker Op = "DeleteMarker"

	CreateUpload Op = "CreateMultipartUpload"
	UploadPart   Op = "UploadPart"
	CopyPart     Op = "UploadPartCopy"
	Complete     Op = "CompleteMultipartUpload"
	AbortUpload  Op = "AbortMultipartUpload"
	ListParts    Op = "ListParts"
	ListUploads  Op = "ListMultipartUploads"

	GetVersioning Op = "GetBucketVersioning"
	ListVersions  Op = "ListObjectVersions"
)

// Target is what the path of a request stands for.
type Target uint8

// The targets.
const (
	Object Target = iota // the object of a file
	Marker               // the empty object that marks a directory
	Tree                 // the keys below a directory, to which prefix and key-marker are relative
	Bucket               // the bucket that the path is in
)

// Spec says how an operation is sent.
type Spec struct {
	Method      string
	Target      Target
	Subresource string   // a parameter without a value
	Required    []string // parameters
	Optional    []string
	// Writes says that it needs the right to write, and a writable under-store.
	Writes bool
	// Changes says that it makes, replaces or removes an object.
	Changes bool
	// Copies says that it has a source.
	Copies bool
	// Describes says that it carries the properties of a new object.
	Describes bool
}

// Spec returns the zero Spec for an unknown operation.
func (op Op) Spec() Spec { return specs[op] }

var specs = func() map[Op]Spec { //nolint:gochecknoglobals // a constant table
	version, upload, part := []string{"versionId"}, []string{"uploadId"}, []string{"uploadId", "partNumber"}
	list := func(more ...string) []string {
		return append(more, "prefix", "delimiter", "key-marker", "encoding-type")
	}
	return map[Op]Spec{
		HeadObject:    {Method: http.MethodHead, Optional: []string{"versionId", "partNumber"}},
		GetAttributes: {Method: http.MethodGet, Subresource: "attributes", Optional: version},
		GetTagging:    {Method: http.MethodGet, Subresource: "tagging", Optional: version},
		PutTagging:    {Method: http.MethodPut, Subresource: "tagging", Writes: true},
		DeleteTagging: {Method: http.MethodDelete, Subresource: "tagging", Writes: true},
		CopyObject:    {Method: http.MethodPut, Writes: true, Changes: true, Copies: true, Describes: true},
		HeadMarker:    {Method: http.MethodHead, Target: Marker},
		PutMarker:     {Method: http.MethodPut, Target: Marker, Writes: true, Changes: true, Describes: true},
		DeleteMarker:  {Method: http.MethodDelete, Target: Marker, Writes: true, Changes: true},
		CreateUpload:  {Method: http.MethodPost, Subresource: "uploads", Writes: true, Describes: true},
		UploadPart:    {Method: http.MethodPut, Required: part, Writes: true},
		CopyPart:      {Method: http.MethodPut, Required: part, Writes: true, Copies: true},
		Complete:      {Method: http.MethodPost, Required: upload, Writes: true, Changes: true},
		AbortUpload:   {Method: http.MethodDelete, Required: upload, Writes: true},
		ListParts:     {Method: http.MethodGet, Required: upload, Optional: []string{"max-parts", "part-number-marker"}, Writes: true},
		ListUploads:   {Method: http.MethodGet, Target: Tree, Subresource: "uploads", Optional: list("max-uploads", "upload-id-marker"), Writes: true},
		GetVersioning: {Method: http.MethodGet, Target: Bucket, Subresource: "versioning"},
		ListVersions:  {Method: http.MethodGet, Target: Tree, Subresource: "versions", Optional: list("max-keys", "version-id-marker")},
	}
}()

// TakesParameter reports whether a request may have a parameter in its query.
func (s Spec) TakesParameter(name string) bool {
	return slices.Contains(s.Required, name) || slices.Contains(s.Optional, name)
}

// TakesHeader reports whether a request may have a header, whose name is in lower case.
func (s Spec) TakesHeader(name string) bool {
	switch name {
	case "if-match", "if-none-match", "if-modified-since", "if-unmodified-since", "content-md5",
		"x-amz-mp-object-size", "x-amz-object-attributes", "x-amz-max-parts", "x-amz-part-number-marker":
		return true
	case "x-amz-metadata-directive", "x-amz-tagging-directive", "x-amz-copy-source-range":
		return s.Copies
	default:
		return strings.HasPrefix(name, objmeta.ChecksumPrefix) || s.Describes && IsWriteOption(name) ||
			s.Copies && strings.HasPrefix(name, "x-amz-copy-source-if-")
	}
}

// IsWriteOption reports whether a header sets a property of a new object, or its tags.
func IsWriteOption(name string) bool {
	return objmeta.IsProperty(name) || name == "x-amz-tagging" || name == "x-amz-server-side-encryption-context"
}

// MaxBody bounds the document of a request, and that of a reply, in bytes.
const MaxBody = 8 << 20

// Request is one request.
type Request struct {
	Op     Op
	Path   string
	Source string            // the path of what is copied
	Query  map[string]string // without the subresource
	Header map[string]string // by names in lower case
	Body   []byte            // a document
}

// Check refuses a request that could be taken for another operation than it names.
func (r *Request) Check() error {
	s := r.Op.Spec()
	invalid := func(format string, a ...any) error {
		return errs.E(errs.Invalid, string(r.Op), "", fmt.Errorf(format, a...))
	}
	switch {
	case s.Method == "":
		return errs.E(errs.Unsupported, "", "", fmt.Errorf("the operation %.64q is not forwarded", r.Op))
	case s.Copies != (r.Source != ""):
		return invalid("only a copy has a source, and it needs one")
	case len(r.Body) > MaxBody || len(r.Body) > 0 && r.Op != Complete && r.Op != PutTagging:
		return invalid("it takes no document of %d bytes", len(r.Body))
	case slices.Contains(strings.Split(r.Query["prefix"], "/"), ".."): // a server on a file system might follow it
		return invalid(`a prefix has no component ".."`)
	}
	for _, name := range s.Required {
		if r.Query[name] == "" { // servers take such a request for one about the object itself
			return invalid("it needs the parameter %s", name)
		}
	}
	for name := range r.Query {
		if !s.TakesParameter(name) {
			return invalid("it takes no parameter %.64q", name)
		}
	}
	for name := range r.Header {
		if !s.TakesHeader(name) {
			return invalid("it takes no header %.64q", name)
		}
	}
	return nil
}

// Reply is the server's response.
type Reply struct {
	Status int
	Header map[string]string // those that describe the object or upload, by names in lower case
	Body   []byte            // a document, whose keys and bucket are the server's
	// Code is set if the server has refused the request, which it may do with the status 200.
	Code, Message string
}
