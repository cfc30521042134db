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

// Names is the part of a Client that looks up and lists paths.
type Names interface {
	// Stat describes a path.
	Stat(ctx context.Context, path string, o client.StatOptions) (*client.Entry, error)
	// List streams what is at a path.
	List(ctx context.Context, path string, o client.ListOptions) iter.Seq2[*client.Entry, error]
	// ListUFS returns the under-store mounts.
	ListUFS(ctx context.Context) ([]client.UFSMount, error)
	// Known returns a file's cached entry with its ticket, or nil.
	Known(path string) *client.Entry
	// Remember caches entries for Known.
	Remember(entries []*client.Entry)
}

// Files is the part of a Client that reads files.
type Files interface {
	// OpenEntry opens the version of a file that e's ticket names.
	OpenEntry(ctx context.Context, e *client.Entry) (File, error)
	// Descriptors returns a descriptor for each entry that is fully cached on this host. The
	// others, and nil entries, get nil.
	Descriptors(ctx context.Context, entries []*client.Entry) []Descriptor
	// PrepareDescriptors gets the descriptors of files in the background. Files of at most one
	// page are fetched first if need be.
	PrepareDescriptors(entries []*client.Entry)
	// OnRecall calls f for each recall of descriptors, until stop is called. f must not block.
	OnRecall(f func(client.Recall)) (stop func())
}

// Jobs is the part of a Client that manages load jobs.
type Jobs interface {
	SubmitLoad(ctx context.Context, paths []string) (string, error)
	Job(ctx context.Context, id string) (client.Job, error)
	// WatchJob yields the state of a job at once and when it changes.
	WatchJob(ctx context.Context, id string) iter.Seq2[client.Job, error]
	CancelJob(ctx context.Context, id string) (client.Job, error)
}

// Changer is implemented by a Client that can write, such as the one from ClientOf.
type Changer interface {
	OpenWriter(ctx context.Context, path string, o client.WriteOptions) (*client.Writer, error)
	Remove(ctx context.Context, path string, o client.RemoveOptions) error
	Rename(ctx context.Context, from, to string, o client.RenameOptions) (*client.Entry, error)
	Mkdir(ctx context.Context, path string, o client.MkdirOptions) (*client.Entry, error)
}

// BatchRemover is a Changer that removes many files with one request. The Client from ClientOf
// implements it.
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
	// Prefetch has the file cached by its owners.
	Prefetch(ctx context.Context) error
	Close() error
}

// Descriptor is an open local file that has all bytes of a version.
type Descriptor interface {
	// FD is the number of the descriptor, valid until Close.
	FD() int
	// Extent says which bytes of the local file are the version.
	Extent() (base, length int64)
	// ReadAt fills p from the version's bytes at off, or fails.
	ReadAt(p []byte, off int64) (int, error)
	// ID identifies the version.
	ID() block.FileID
	// IsRecalled reports whether the worker has recalled the descriptor.
	IsRecalled() bool
	// Count adds n bytes that are read without ReadAt to the cluster's counters.
	Count(n int64)
	Close() error
}

// ClientOf adapts the SDK to Client.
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
