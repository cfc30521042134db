package s3

import (
	"context"
	"errors"
	"strings"

	"millrace/client"
	"millrace/gateway/lookahead"
	"millrace/internal/errs"
)

// opened is the file of a key.
type opened struct {
	File

	inS3 bool // it is an object of an S3 server, and no file of the cluster's tree
	// described says that it has metadata: it is an object of any cloud, or a file of the cluster's tree.
	described bool
}

func openedAt(all stores, p string, f File) opened {
	inTree := f.Entry().Inode() != nil
	return opened{File: f, inS3: all.inS3(p) && !inTree, described: all.inBucket(p) || inTree}
}

// open opens the file that the request names.
func (s *Server) open(ctx context.Context, c *call) (opened, error) {
	for tries := 1; ; tries++ {
		b, err := s.buckets.find(ctx, &c.who, c.bucket, c.key)
		if err != nil {
			return opened{}, err
		}
		if name, isMarker := strings.CutSuffix(c.key, "/"); isMarker && isPath(name) {
			return s.openMarker(ctx, c, b)
		}
		p, err := b.fileFor(&c.who, c.key)
		if err != nil {
			return opened{}, err
		}
		known := lookahead.Serves(s.client.Known(p), c.account)
		f, err := s.openFile(ctx, p, c.op == opCopyObject && b.stores.anyWritable())
		if err == nil {
			if b.holds(f.Entry()) {
				if !known {
					s.ahead.AskedFor(c.account, p)
				}
				return openedAt(b.stores, p, f), nil
			}
			err = errors.Join(moved(p), f.Close())
		}
		// The under-store may be bound elsewhere, or not any more.
		missing := isMissing(err)
		if !missing && !errors.Is(err, errMoved) {
			return opened{}, err
		}
		same, tableErr := s.buckets.stillBound(ctx, &c.who, c.bucket, c.key, b)
		switch {
		case tableErr != nil:
			return opened{}, tableErr
		case missing && same:
			return opened{}, noSuchKey(c.key)
		case same || tries == 2:
			return opened{}, err
		}
	}
}

// openFile opens a file. fresh is for the source of a copy that may be half of a move: the
// delete that follows takes whatever the under-store has, so no older version may be copied.
func (s *Server) openFile(ctx context.Context, p string, fresh bool) (File, error) {
	if fresh {
		if err := s.refresh(ctx, p, client.StatOptions{Fresh: true}); err != nil {
			return nil, err
		}
	}
	f, err := s.client.Open(ctx, p)
	if errs.KindOf(err) == errs.NotFound && s.refresh(ctx, p, client.StatOptions{ConfirmMissing: true}) == nil {
		return s.client.Open(ctx, p) // it is newer than the cached listing of its directory
	}
	return f, err
}

// refresh asks for the entry of a file, and caches that.
func (s *Server) refresh(ctx context.Context, p string, o client.StatOptions) error {
	o.WithTicket = true
	e, err := s.client.Stat(ctx, p, o)
	if err == nil {
		s.client.Remember([]*client.Entry{e})
	}
	return err
}

// isMissing reports whether err says that there is no such file, or no such directory.
func isMissing(err error) bool {
	kind := errs.KindOf(err)
	return kind == errs.NotFound || kind == errs.IsDir || kind == errs.NotDir
}

// withoutPath is the answer for a key that cannot be a file. A key with a trailing slash is a
// directory marker, which clients can do without.
func withoutPath(key string) error {
	if isPath(strings.TrimSuffix(key, "/")) {
		return noSuchKey(key)
	}
	return denied(`Millrace shows no keys with an empty component, ".", ".." or NUL. Read this one without AWS_ENDPOINT_URL_S3.`)
}
