package local

import (
	"context"
	"iter"

	"millrace/block"
	"millrace/client"
)

// Client is what the gateway needs of the cluster. Its methods are called
// concurrently and keep their own deadlines.
type Client interface {
	Names
	Files
	Jobs
}

// Names are the questions about the namespace.
type Names interface {
	// Stat describes a path.
	Stat(ctx context.Context, path string, o client.StatOptions) (*client.Entry, error)
	// List streams what is at a path.
	List(ctx context.Context, path string, o client.ListOptions) iter.Seq2[*client.Entry, error]
	// ListUFS returns the under-store mounts.
	ListUFS(ctx context.Context) ([]client.UFSMount, error)
	// Known returns a file that needs no question, with its ticket; nil if there is none.
	Known(path string) *client.Entry
	// Remember has Known know these entries.
	Remember(entries []*client.Entry)
}

// Files give the bytes.
type Files interface {
	// OpenEntry opens the version of a file that e has the ticket of.
	OpenEntry(ctx context.Context, e *client.Entry) (File, error)
	// Descriptors returns for each entry the cached file of this host that has all of
	// its bytes; nil where there is none, and for an entry that is nil.
	Descriptors(ctx context.Context, entries []*client.Entry) []Descriptor
	// PrepareDescriptors begins to get the descriptors of files, and to fetch those of
	// at most a page for it, and returns at once.
	PrepareDescriptors(entries []*client.Entry)
	// OnRecall calls f, which returns at once, with what is wanted back of the
	// descriptors, until stop.
	OnRecall(f func(client.Recall)) (stop func())
}

// Jobs are the load jobs.
type Jobs interface {
	SubmitLoad(ctx context.Context, paths []string) (string, error)
	Job(ctx context.Context, id string) (client.Job, error)
	// WatchJob yields the state of a job at once and when it changes.
	WatchJob(ctx context.Context, id string) iter.Seq2[client.Job, error]
	CancelJob(ctx context.Context, id string) (client.Job, error)
}

// Changer is what a Client has besides if the gateway is to write. That of ClientOf has it.
type Changer interface {
	OpenWriter(ctx context.Context, path string, o client.WriteOptions) (*client.Writer, error)
	Remove(ctx context.Context, path string, o client.RemoveOptions) error
	Rename(ctx context.Context, from, to string, o client.RenameOptions) (*client.Entry, error)
	Mkdir(ctx context.Context, path string, o client.MkdirOptions) (*client.Entry, error)
}

// BatchRemover is a Changer that removes many files with one request. That of ClientOf is one.
type BatchRemover interface {
	Changer
	// RemoveFiles removes files of one directory, and reports for each whether it is known
	// to be gone.
	RemoveFiles(ctx context.Context, files []*client.Entry) (removed []bool, err error)
}

var _ BatchRemover = sdk{}

// File is one version of an open file.
type File interface {
	// ReadAtContext fills p from off; it is short only with an error, which is io.EOF
	// at the file's end.
	ReadAtContext(ctx context.Context, p []byte, off int64) (int, error)
	Close() error
}

// Descriptor is an open local file that has all bytes of a version.
type Descriptor interface {
	// FD is the number of the descriptor, good until Close.
	FD() int
	// Extent says which bytes of the local file are the version.
	Extent() (base, length int64)
	// ReadAt fills p from the version's bytes at off, or fails.
	ReadAt(p []byte, off int64) (int, error)
	// ID is that of the version.
	ID() block.FileID
	// IsRecalled reports whether the descriptor is wanted back.
	IsRecalled() bool
	// Count tells that n bytes are read by others, for the cluster's counters.
	Count(n int64)
	Close() error
}

// ClientOf returns the Client that stands on the SDK.
func ClientOf(c *client.Client) Client { return sdk{c} }

type sdk struct{ *client.Client }

func (s sdk) OpenEntry(ctx context.Context, e *client.Entry) (File, error) {
	f, err := s.Client.OpenEntry(ctx, e)
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (s sdk) Descriptors(ctx context.Context, entries []*client.Entry) []Descriptor {
	out := make([]Descriptor, len(entries))
	for i, d := range s.Client.Descriptors(ctx, entries) {
		if d != nil {
			out[i] = d
		}
	}
	return out
}
