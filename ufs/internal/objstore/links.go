package objstore

import (
	"context"
	"errors"
	"io"
	"strings"

	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// maxKnownLinks bounds the targets that a store remembers, so that it does not read them for every listing.
const maxKnownLinks = 64 << 10

// ErrUnknownLink is for S3, whose listings have no metadata. A lookup of each small object would double their cost.
var ErrUnknownLink error = errs.Errorf(errs.Invalid, "it is a symbolic link that no readable attribute index has").
	WithHint("let the credentials read the index above the prefix, or run `millrace ufs import`; the option index=off shows plain objects")

// IsLinkMode reports whether the metadata "mode", as addAttr writes it, is that of a symbolic link.
func IsLinkMode(mode string) bool {
	return len(mode) == len("0120777") && strings.HasPrefix(mode, "012")
}

type linkVersion struct{ key, tag string }

// readLinks sets Link of the objects whose bytes are the target.
func (s *Store) readLinks(ctx context.Context, objects []Object) error {
	var reads errgroup.Group
	reads.SetLimit(lookupsAtOnce)
	for i := range objects {
		if o := &objects[i]; o.HoldsLink {
			reads.Go(func() error { return s.readLink(ctx, o) })
		}
	}
	return reads.Wait()
}

// readLink leaves an object a file if its bytes cannot be had. Reading that fails in the same way.
func (s *Store) readLink(ctx context.Context, o *Object) error {
	if !o.HoldsLink || o.Size <= 0 || o.Size > attr.MaxLink {
		return nil
	}
	version := linkVersion{o.Key, o.Tag()}
	if target, ok := s.links.Get(version); ok {
		o.Link = target
		return nil
	}
	body, err := s.bucket.Get(ctx, o.Key, ufs.Object{Tag: version.tag, Length: o.Size}, block.Extent{Length: o.Size})
	if IsConflict(err) || errors.Is(err, errs.Permission) || errors.Is(err, errs.Archived) {
		return nil
	} else if err != nil {
		return err
	}
	target := make([]byte, o.Size)
	_, err = io.ReadFull(body, target)
	if err = errors.Join(err, body.Close()); err != nil {
		return errs.Errorf(errs.Unavailable, "read the link %q: %w", o.Key, err)
	}
	o.Link = string(target)
	s.links.Add(version, o.Link)
	return nil
}
