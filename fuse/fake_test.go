package fuse

import (
	"context"
	"testing"
	"time"

	"millrace/client"
	"millrace/fuse/internal/fusetest"
	"millrace/fuse/internal/openfile"
)

// fakeClient is fusetest.Client with the types of this package.
type fakeClient struct{ *fusetest.Client }

func newFake(valid time.Duration) *fakeClient { return &fakeClient{fusetest.NewClient(valid)} }

func localFake(t testing.TB) *fakeClient {
	t.Helper()
	return &fakeClient{fusetest.NewLocalClient(t)}
}

func (c *fakeClient) OpenEntry(ctx context.Context, e *client.Entry) (File, error) {
	f, err := c.Client.OpenEntry(ctx, e)
	return fakeFile{f}, err
}

type fakeFile struct{ openfile.File }

func (f fakeFile) ReadOrLend(ctx context.Context, p []byte, off int64) (int, Loan, error) {
	return f.File.ReadOrLend(ctx, p, off)
}

func (f fakeFile) Descriptor(ctx context.Context, fill bool) (Descriptor, error) {
	return f.File.Descriptor(ctx, fill)
}

func (f fakeFile) UseDescriptor(d Descriptor) { f.File.UseDescriptor(d) }
