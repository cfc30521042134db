package ufs

import (
	"context"
	"io"

	"millrace/internal/objmeta"
	"millrace/internal/s3call"
)

// Describer is a Store whose files have metadata.
type Describer interface { //nolint:iface // s3fs implements it
	// Describe returns the metadata of a version, with its checksums. Errors are those of Read.
	Describe(ctx context.Context, obj Object) (objmeta.Metadata, error)
}

// Amender is a Store whose files have properties that outlast a change of their bytes.
type Amender interface { //nolint:iface // s3fs implements it
	// Properties returns the Draft.Headers that a draft which Amends this version would take over,
	// tags included. Errors are those of Read.
	Properties(ctx context.Context, obj Object) (map[string]string, error)
}

// Versioner is a Store that may keep the versions which are replaced or removed.
type Versioner interface { //nolint:iface // s3fs implements it
	// CheckVersions says why it does not keep them, or does not show them. That is errs.Unsupported
	// or errs.Permission, unless the server has not answered.
	CheckVersions(ctx context.Context) error
	// VersionIDs returns what gives the files at and below a path their version IDs. It is fast if they
	// come in the order of a recursive list. A file that has changed since may get its next version,
	// or is errs.NotFound. A file whose version would not outlast its replacement is errs.Unsupported.
	VersionIDs(ctx context.Context, path string) func(Info) (Object, error)
}

// Forwarder is a Store on an S3 server.
type Forwarder interface { //nolint:iface // s3fs implements it
	// Forward sends a request once. That the server has refused it is a reply, and no error. It
	// is errs.Unsupported, and nothing is sent, for a copy that the server cannot make exactly.
	Forward(ctx context.Context, r Forwarded) (s3call.Reply, error)
}

// Forwarded is a request whose paths are below the roots of their stores.
type Forwarded struct {
	s3call.Request

	// From is the store that has the source of a copy.
	From Store
	// Part has the bytes of s3call.UploadPart. It is read as the body of Writer.Put is.
	Part *io.SectionReader
	// Latest is told of each file whose latest version s3call.ListVersions has shown. The Type
	// of a deleted one is 0.
	Latest func(Info)
}
