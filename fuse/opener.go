package fuse

import (
	"context"

	"millrace/client"
	"millrace/fuse/internal/openfile"
	"millrace/internal/errs"
)

// openEntry is the mount's openfile.Opener.
func (m *Mount) openEntry(ctx context.Context, e *client.Entry) (openfile.File, error) {
	f, err := m.client.OpenEntry(ctx, e)
	if err != nil {
		return nil, err
	}
	return innerFile{f}, nil
}

// innerFile is a File for the packages below, which cannot name the types of this one.
type innerFile struct{ File }

func (f innerFile) ReadOrLend(ctx context.Context, p []byte, off int64) (int, openfile.Loan, error) {
	return f.File.ReadOrLend(ctx, p, off)
}

func (f innerFile) Descriptor(ctx context.Context, fill bool) (openfile.Descriptor, error) {
	return f.File.Descriptor(ctx, fill)
}

func (f innerFile) UseDescriptor(d openfile.Descriptor) { f.File.UseDescriptor(d) }

func (f innerFile) Metadata(ctx context.Context, o client.MetadataOptions) (map[string]string, error) {
	if d, ok := f.File.(describer); ok {
		return d.Metadata(ctx, o)
	}
	return nil, errs.Unsupported
}

// describer is a File that has the metadata of its object.
type describer interface {
	Metadata(ctx context.Context, o client.MetadataOptions) (map[string]string, error)
}
