package s3

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"millrace/client"
	"millrace/internal/access"
	"millrace/internal/nspath"
	"millrace/internal/s3call"
)

// Clients make a directory by an empty object "dir/", its marker, and expect to find that again.
// In S3 markers are objects: listings have them, and requests about them are forwarded. File
// systems and the cluster's tree have only directories. So in a writable one, every directory answers
// to its marker's key, and a list that finds no file shows markers.

// emptyETag is that of an object without bytes.
const emptyETag = `"d41d8cd98f00b204e9800998ecf8427e"`

// marker is a directory as an empty File.
type marker struct {
	e       *client.Entry
	headers map[string]string
}

func (m marker) Entry() *client.Entry                                       { return m.e }
func (marker) SeekLocal(context.Context)                                    {}
func (marker) ReadAtContext(context.Context, []byte, int64) (int, error)    { return 0, io.EOF }
func (marker) ReadOrLend(context.Context, []byte, int64) (int, Loan, error) { return 0, nil, io.EOF }
func (marker) Close() error                                                 { return nil }

func (m marker) Metadata(context.Context, client.MetadataOptions) (map[string]string, error) {
	return maps.Clone(m.headers), nil
}

func markerWithBytes() error {
	return invalid("DirectoryObjectContainsData", "A key that ends with a slash is a directory in Millrace, and can have no bytes.")
}

// openMarker opens a key that ends with a slash.
func (s *Server) openMarker(ctx context.Context, c *call, b *binding) (opened, error) {
	p, err := b.fileFor(&c.who, strings.TrimSuffix(c.key, "/"))
	if c.key == b.prefix && c.who.May(access.Read, b.path) {
		p, err = b.path, nil
	}
	if err != nil {
		return opened{}, err
	}
	e, err := s.client.Stat(ctx, p, client.StatOptions{})
	switch {
	case err != nil && !isMissing(err):
		return opened{}, err
	case err != nil || !e.Dir:
		return opened{}, noSuchKey(c.key)
	case b.stores.inS3(p) && e.Inode() == nil:
		if m, err := s.headMarker(ctx, c, e); !errors.Is(err, errNotForwarded) {
			return opened{File: m, inS3: true, described: true}, err
		}
	}
	if !e.Writable {
		return opened{}, noSuchKey(c.key)
	}
	return opened{File: marker{e: e}}, nil
}

// headMarker asks the server for the marker of a directory.
func (s *Server) headMarker(ctx context.Context, c *call, dir *client.Entry) (marker, error) {
	reply, err := s.forward(ctx, s3call.Request{Op: s3call.HeadMarker, Path: dir.Path, Header: map[string]string{"x-amz-checksum-mode": "ENABLED"}})
	// Keys that may not list the whole bucket are refused what does not exist.
	if reply.Status == http.StatusNotFound || reply.Status == http.StatusForbidden || err == nil && reply.Header["content-length"] != "0" {
		return marker{}, noSuchKey(c.key)
	}
	e := *dir
	e.MTime, _ = http.ParseTime(reply.Header["last-modified"])
	delete(reply.Header, "etag") // versionOf gives it
	return marker{&e, reply.Header}, err
}

// isAboveBinding reports whether the call's key marks a directory above a prefix in which the
// caller may write. Clients put one for each directory of a path, from the top.
func (s *Server) isAboveBinding(ctx context.Context, c *call) bool {
	found, err := s.buckets.bucket(ctx, &c.who, c.bucket)
	if err != nil || !strings.HasSuffix(c.key, "/") {
		return false
	}
	return slices.ContainsFunc(found.bindings, func(b binding) bool {
		return b.stores.anyWritable() && slices.ContainsFunc(append(c.who.Roots(access.Write), b.path), func(p string) bool {
			key := b.key(p, true)
			return nspath.Within(p, b.path) && c.who.May(access.Write, p) && key != c.key && strings.HasPrefix(key, c.key)
		})
	})
}

// storeMarker stores an empty object that stands for a directory. Without a path it has no effect.
func (s *Server) storeMarker(ctx context.Context, c *call, at place, p *payload, headers map[string]string) (version, error) {
	if p.size > 0 {
		return version{}, markerWithBytes()
	}
	stored := version{etag: emptyETag, modified: time.Now()}
	if err := s.transfer(io.Discard, p); err != nil || at.path == "" {
		return stored, err
	}
	if at.isServers() {
		r := c.request(s3call.PutMarker, at.path)
		maps.Copy(r.Header, headers)
		maps.Copy(r.Header, p.sum.headers())
		if _, err := s.forward(ctx, r); !errors.Is(err, errNotForwarded) {
			return stored, err
		}
	}
	e, err := s.changer.Mkdir(ctx, at.path, client.MkdirOptions{Parents: true})
	if err != nil {
		return version{}, err
	}
	return versionOf(e), nil
}

// removeMarker deletes the marker of a directory in S3, whatever is in that. etag may be empty.
func (s *Server) removeMarker(ctx context.Context, at place, etag string) error {
	if !at.dir || !at.isServers() {
		return errNotForwarded
	}
	if etag != "" && !matches(etag, emptyETag) {
		return preconditionFailed("If-Match")
	}
	reply, err := s.forward(ctx, s3call.Request{Op: s3call.DeleteMarker, Path: at.path})
	if reply.Code == "ErrDirectoryNotEmpty" { // a server on a file system
		return nil
	}
	return err
}

// markers fills the empty first page of a directory's list with its marker and those below it.
func (l *lister) markers(ctx context.Context) error {
	if !l.b.stores.anyWritable() || len(l.names) > 0 || l.truncated || l.q.after != "" || l.dir == "" || l.b.stores.isServers(l.dir) ||
		l.b.key(l.dir, true) != l.q.prefix || !l.who.May(access.Read, l.dir) {
		return nil
	}
	e, err := l.client.Stat(ctx, l.dir, client.StatOptions{})
	if err != nil {
		return err
	}
	return l.addMarkers(ctx, e)
}

func (l *lister) addMarkers(ctx context.Context, e *client.Entry) error {
	if !e.Dir || !e.Writable || l.b.otherAt(e.Path) != "" || l.b.stores.inS3(e.Path) && e.Inode() == nil {
		return nil
	}
	if e.Path != l.b.path {
		l.add(listed{name: l.b.key(e.Path, true), entry: e})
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
