package s3

import (
	"context"
	"io"
	"strings"

	"millrace/client"
	"millrace/internal/access"
)

// Clients make a directory by an empty object "dir/", its marker, and expect to find that again.
// The cache knows directories, but not which of them have markers. So where the gateway can
// write, every directory answers to its marker's key, and a list that finds no file shows markers.

// emptyETag is that of an object without bytes.
const emptyETag = `"d41d8cd98f00b204e9800998ecf8427e"`

// marker is a directory as an empty File.
type marker struct{ e *client.Entry }

func (m marker) Entry() *client.Entry                                       { return m.e }
func (marker) SeekLocal(context.Context)                                    {}
func (marker) ReadAtContext(context.Context, []byte, int64) (int, error)    { return 0, io.EOF }
func (marker) ReadOrLend(context.Context, []byte, int64) (int, Loan, error) { return 0, nil, io.EOF }
func (marker) Close() error                                                 { return nil }

func markerWithBytes() error {
	return invalid("DirectoryObjectContainsData", "A key that ends with a slash is a directory in Millrace, and can have no bytes.")
}

// openMarker opens a key that ends with a slash.
func (s *Server) openMarker(ctx context.Context, c *call, b *binding) (File, error) {
	p, err := b.fileFor(&c.who, strings.TrimSuffix(c.key, "/"))
	if err != nil {
		return nil, err
	}
	switch e, err := s.client.Stat(ctx, p, client.StatOptions{}); {
	case err != nil && !isMissing(err):
		return nil, err
	case err != nil || !e.Dir || !e.Writable:
		return nil, noSuchKey(c.key)
	default:
		return marker{e}, nil
	}
}

// markers fills the empty first page of a directory's list with its marker and those below it.
func (l *lister) markers(ctx context.Context) error {
	if !l.b.writable || len(l.names) > 0 || l.truncated || l.q.after != "" || l.dir == "" ||
		l.key(l.dir, true) != l.q.prefix || !l.who.May(access.Read, l.dir) {
		return nil
	}
	e, err := l.client.Stat(ctx, l.dir, client.StatOptions{})
	if err != nil {
		return err
	}
	return l.addMarkers(ctx, e)
}

func (l *lister) addMarkers(ctx context.Context, e *client.Entry) error {
	if !e.Dir || !e.Writable || l.b.otherAt(e.Path) != "" {
		return nil
	}
	if e.Path != l.b.path {
		l.add(listed{name: l.key(e.Path, true), entry: e})
	}
	if l.q.delimiter != "" {
		return nil
	}
	for child, err := range l.client.List(ctx, e.Path, client.ListOptions{Limit: l.q.limit}) {
		if err != nil || len(l.names) == l.q.limit {
			return err
		}
		if err := l.addMarkers(ctx, child); err != nil {
			return err
		}
	}
	return nil
}
