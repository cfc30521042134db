package s3

import (
	"context"
	"iter"

	"millrace/client"
	"millrace/gateway/internal/httpd"
)

// Client is what the gateway needs of the cluster. Its methods are called
// concurrently and keep their own deadlines.
type Client interface {
	// Open opens the current version of a file, from cached metadata while that is valid.
	Open(ctx context.Context, path string) (File, error)
	// Stat describes a path.
	Stat(ctx context.Context, path string, o client.StatOptions) (*client.Entry, error)
	// List streams what is at a path.
	List(ctx context.Context, path string, o client.ListOptions) iter.Seq2[*client.Entry, error]
	// ListUFS returns the under-store mounts.
	ListUFS(ctx context.Context) ([]client.UFSMount, error)
	// Known returns the cached entry that Open would use, or nil.
	Known(path string) *client.Entry
	// Remember caches entries for Open.
	Remember(entries []*client.Entry)
	// PrepareCached is that of client.Client. The gateway leaves calling it to client.Client.ReadAhead.
	PrepareCached(entries []*client.Entry)
}

// Changer is implemented by a Client that can write, such as the one from ClientOf.
type Changer interface {
	OpenWriter(ctx context.Context, path string, o client.WriteOptions) (*client.Writer, error)
	Remove(ctx context.Context, path string, o client.RemoveOptions) error
	Mkdir(ctx context.Context, path string, o client.MkdirOptions) (*client.Entry, error)
}

// forwarder is a Client that can have requests sent to an S3 under-store.
type forwarder interface {
	Forward(ctx context.Context, r client.S3Request) (client.S3Reply, error)
}

// noticer is a Client that delivers invalidations.
type noticer interface {
	OnNotice(f func(client.Notice)) (stop func())
}

// describer is a File that has the metadata of its object.
type describer interface {
	Metadata(ctx context.Context, o client.MetadataOptions) (map[string]string, error)
}

// uploaded is a File that may know how it was uploaded.
type uploaded interface {
	S3Upload(ctx context.Context) (client.S3Upload, error)
}

var (
	_ uploaded  = sdkFile{}
	_ Changer   = sdk{}
	_ noticer   = sdk{}
	_ forwarder = sdk{}
	_ describer = sdkFile{}
)

// File is one version of an open file.
type File interface {
	// Entry describes it.
	Entry() *client.Entry
	// SeekLocal looks for a local file with all bytes of the version, for ReadOrLend to use.
	SeekLocal(ctx context.Context)
	// ReadAtContext fills p from off; it is short only with an error, which
	// is io.EOF at the file's end.
	ReadAtContext(ctx context.Context, p []byte, off int64) (int, error)
	// ReadOrLend is like ReadAtContext, but may return a Loan instead of copying the n bytes into
	// p. The caller releases the loan once the bytes are sent.
	ReadOrLend(ctx context.Context, p []byte, off int64) (n int, l Loan, err error)
	Close() error
}

// Loan locates the bytes of one read in a local file. It is valid until Release.
type Loan httpd.Loan

// ClientOf adapts the SDK to Client.
func ClientOf(c *client.Client) Client { return sdk{c} }

type sdk struct{ *client.Client }

func (s sdk) Open(ctx context.Context, path string) (File, error) {
	f, err := s.Client.Open(ctx, path)
	if err != nil {
		return nil, err
	}
	return sdkFile{httpd.SDKFile{File: f}}, nil
}

// sdkFile and sendable convert between File and httpd.File, since Loan is a released type of this package.
type (
	sdkFile  struct{ httpd.SDKFile }
	sendable struct{ File }
)

func (f sdkFile) ReadOrLend(ctx context.Context, p []byte, off int64) (int, Loan, error) {
	return f.SDKFile.ReadOrLend(ctx, p, off)
}

func (f sendable) ReadOrLend(ctx context.Context, p []byte, off int64) (int, httpd.Loan, error) {
	return f.File.ReadOrLend(ctx, p, off)
}
