package fuse

import (
	"context"
	"iter"

	"millrace/client"
	"millrace/fuse/internal/locktable"
)

// Client is what a mount needs of the cluster. Its methods are called
// concurrently and keep their own deadlines.
type Client interface {
	// Stat describes a path.
	Stat(ctx context.Context, path string, o client.StatOptions) (*client.Entry, error)
	// List streams the children of a directory.
	List(ctx context.Context, path string, o client.ListOptions) iter.Seq2[*client.Entry, error]
	// Locate says which blocks of a file are cached where.
	Locate(ctx context.Context, path string) (*client.Entry, []client.BlockLocation, error)
	// OpenEntry opens the version of a file that e has the ticket of.
	OpenEntry(ctx context.Context, e *client.Entry) (File, error)
	// PrepareDescriptors and PrepareCached are those of client.Client. The mount leaves calling them
	// to client.Client.ReadAhead.
	PrepareDescriptors(entries []*client.Entry)
	PrepareCached(entries []*client.Entry)
	// CacheCapacity is how many bytes the workers can cache, as far as it is known
	// without asking.
	CacheCapacity() int64
	// CountOpen counts an open that was given to a program.
	CountOpen(passthrough bool)
}

// Changer is a Client that can write. With another one, a mount is read-only. The
// methods are those of client.Client.
type Changer interface {
	ListUFS(ctx context.Context) ([]client.UFSMount, error)
	OpenWriter(ctx context.Context, path string, o client.WriteOptions) (*client.Writer, error)
	Remove(ctx context.Context, path string, o client.RemoveOptions) error
	Rename(ctx context.Context, from, to string, o client.RenameOptions) (*client.Entry, error)
	Mkdir(ctx context.Context, path string, o client.MkdirOptions) (*client.Entry, error)
	Symlink(ctx context.Context, path, target string, a client.AttrChange) (*client.Entry, error)
	SetAttr(ctx context.Context, path, ifVersion string, change client.AttrChange) (*client.Entry, error)
	Xattrs(ctx context.Context, path string) (map[string][]byte, error)
}

var _ Changer = sdk{}

// treeClient is a Client that can also use native under-stores by their inodes.
type treeClient interface{ Trees() *client.Trees }

// lockerOf returns what keeps a mount's locks across hosts; nil if they are to stay in the mount.
func lockerOf(cfg *Config, c Client) locktable.Cluster {
	if c, ok := c.(interface{ NewLocker() *client.Locker }); ok && cfg.Locks != LocksLocal && !cfg.NoOpen {
		return c.NewLocker()
	}
	return nil
}

// aheadReader is a Client that reads ahead across files.
type aheadReader interface {
	ReadAhead(cached func(dir string) client.Listing) (stop func())
}

var _ aheadReader = sdk{}

// File is one version of an open file.
type File interface {
	// ReadAtContext fills p from off; it is short only with an error, which
	// is io.EOF at the file's end.
	ReadAtContext(ctx context.Context, p []byte, off int64) (int, error)
	// ReadOrLend is ReadAtContext that may leave the n bytes where they are: in a
	// local file, if l is not nil. The caller releases it when they have left.
	ReadOrLend(ctx context.Context, p []byte, off int64) (n int, l Loan, err error)
	// Descriptor returns a local file that holds every byte of the version:
	// errs.NotCached or errs.Unsupported if there is none, which is cheap to
	// ask again, errs.Timeout if the worker does not say within a second. With
	// fill, a file of at most a page that is to be cached on this host is
	// fetched first.
	Descriptor(ctx context.Context, fill bool) (Descriptor, error)
	// UseDescriptor has reads use what Descriptor returned, which the File closes.
	UseDescriptor(d Descriptor)
	Close() error
}

// Loan is where a local file has the bytes of one read, until Release.
type Loan interface {
	FD() int
	Offset() int64
	Release()
}

// Descriptor is an open local file of which a part is a version of a file,
// and stays so for as long as the descriptor is open.
type Descriptor interface {
	// FD is the number of the descriptor, good until Close.
	FD() int
	// Extent says which bytes of the local file are the version.
	Extent() (base, length int64)
	// IsFresh reports whether nobody used it before: a worker was asked for it.
	IsFresh() bool
	Close() error
}

// ClientOf returns the Client that stands on the SDK.
func ClientOf(c *client.Client) Client { return sdk{c} }

type sdk struct{ *client.Client }

// unfollowed makes a link to a directory no directory. The SDK says of a link what it leads
// to, but in a mount it is the kernel that follows links.
func unfollowed(e *client.Entry, err error) (*client.Entry, error) {
	if e != nil && e.IsLink() {
		e.Dir = false
	}
	return e, err
}

func (s sdk) Stat(ctx context.Context, path string, o client.StatOptions) (*client.Entry, error) {
	return unfollowed(s.Client.Stat(ctx, path, o))
}

func (s sdk) List(ctx context.Context, path string, o client.ListOptions) iter.Seq2[*client.Entry, error] {
	return func(yield func(*client.Entry, error) bool) {
		for e, err := range s.Client.List(ctx, path, o) {
			if !yield(unfollowed(e, err)) {
				return
			}
		}
	}
}

func (s sdk) Rename(ctx context.Context, from, to string, o client.RenameOptions) (*client.Entry, error) {
	return unfollowed(s.Client.Rename(ctx, from, to, o))
}

func (s sdk) Symlink(ctx context.Context, path, target string, a client.AttrChange) (*client.Entry, error) {
	return unfollowed(s.Client.Symlink(ctx, path, target, a))
}

func (s sdk) SetAttr(ctx context.Context, path, ifVersion string, change client.AttrChange) (*client.Entry, error) {
	return unfollowed(s.Client.SetAttr(ctx, path, ifVersion, change))
}

func (s sdk) OpenEntry(ctx context.Context, e *client.Entry) (File, error) {
	f, err := s.Client.OpenEntry(ctx, e)
	if err != nil {
		return nil, err
	}
	return sdkFile{f}, nil
}

type sdkFile struct{ *client.File }

func (f sdkFile) ReadOrLend(ctx context.Context, p []byte, off int64) (int, Loan, error) {
	n, l, err := f.File.ReadOrLend(ctx, p, off)
	if l == nil {
		return n, nil, err
	}
	return n, l, err
}

func (f sdkFile) UseDescriptor(d Descriptor) {
	if own, ok := d.(*client.Descriptor); ok { // as all that Descriptor returns
		f.File.UseDescriptor(own)
	}
}

func (f sdkFile) Descriptor(ctx context.Context, fill bool) (Descriptor, error) {
	ask := f.File.Descriptor
	if fill {
		ask = f.FillDescriptor
	}
	d, err := ask(ctx)
	if err != nil {
		return nil, err
	}
	return d, nil
}

// Noticer is a Client that delivers invalidations. With another one, a mount learns of changes
// only when its cached answers expire.
type Noticer interface {
	// OnNotice calls f with each invalidation, one at a time, until stop has returned.
	OnNotice(f func(client.Notice)) (stop func())
}

var _ Noticer = sdk{}
