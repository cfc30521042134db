package openfile

import (
	"context"

	"millrace/client"
)

// File is one version of a file, as fuse.File describes it.
type File interface {
	ReadAtContext(ctx context.Context, p []byte, off int64) (int, error)
	ReadOrLend(ctx context.Context, p []byte, off int64) (n int, l Loan, err error)
	Descriptor(ctx context.Context, fill bool) (Descriptor, error)
	UseDescriptor(d Descriptor)
	// Metadata returns that of its object, or errs.Unsupported.
	Metadata(ctx context.Context, o client.MetadataOptions) (map[string]string, error)
	Close() error
}

// Opener opens the version of a file that e has the ticket of.
type Opener func(ctx context.Context, e *client.Entry) (File, error)

// Loan is fuse.Loan.
type Loan interface {
	FD() int
	Offset() int64
	Release()
}

// Descriptor is fuse.Descriptor.
type Descriptor interface {
	FD() int
	Extent() (base, length int64)
	IsFresh() bool
	Close() error
}
