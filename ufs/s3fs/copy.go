package s3fs

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"

	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// copyWay is how an object is copied.
type copyWay uint8

const (
	byCopy  copyWay = iota // one CopyObject
	byPut                  // a GET and a PUT
	byParts                // an upload of copied parts
)

// maxCopyByPut is the size up to which moving the bytes takes less time than the two more round
// trips of an upload.
const maxCopyByPut = 256 << 10

// wayToCopy chooses the cheapest way on which the server honors conditions: many honor them on a
// PUT and on the completion of an upload, but not on a copy. can is what it does about copies.
func (s *Store) wayToCopy(ctx context.Context, size int64, can abilities) (copyWay, error) {
	if size <= maxCopyByPut && (!can.guardsCopies() || size > s.wholeLimit) {
		if puts, err := s.puts.get(ctx); err != nil || puts.guards() {
			return byPut, err
		}
	}
	return s.wayWithoutGet(ctx, size, can)
}

// wayWithoutGet is wayToCopy for an object that is not to be downloaded. Servers that copy no
// parts copy objects of any size.
func (s *Store) wayWithoutGet(ctx context.Context, size int64, can abilities) (copyWay, error) {
	large := size > s.wholeLimit
	if can.guardsCopies() && !large {
		return byCopy, nil
	}
	switch uploads, err := s.uploads.get(ctx); {
	case !uploads.guardsPartCopies() && (!large || uploads.noPartCopy):
		return byCopy, err
	case size == 0: // which no part may be
		return byPut, err
	default:
		return byParts, err
	}
}

var _ ufs.Copier = (*Store)(nil)

// Copy implements ufs.Copier.
func (s *Store) Copy(ctx context.Context, from ufs.Object, to ufs.Draft, over string) (info ufs.Info, err error) {
	if _, err = s.checkDraft(to, from.Length); err == nil {
		info, err = s.copyFile(ctx, ufs.Info{Path: from.Path, Tag: from.Tag, Size: from.Length}, to, over)
	}
	return info, errs.Wrap(err, "copy", s.name(from.Path)+" to "+s.name(to.Path))
}

// copyFile copies one version of a file, with its headers.
func (s *Store) copyFile(ctx context.Context, from ufs.Info, to ufs.Draft, over string) (ufs.Info, error) {
	can, err := s.copies.get(ctx)
	if err != nil {
		return ufs.Info{}, err
	}
	way, err := s.wayToCopy(ctx, from.Size, can)
	if err != nil {
		return ufs.Info{}, err
	}
	source := ufs.Object{Path: from.Path, Tag: from.Tag, Length: from.Size}
	var data []byte
	var reading errgroup.Group
	if way == byPut && from.Size > 0 {
		data = make([]byte, from.Size)
		reading.Go(func() error { return s.readWhole(ctx, source, data) })
	}
	headers, err := s.propertiesOfCopy(ctx, source, to, can)
	if reading.Wait() != nil && err == nil { // the server may still be able to copy it
		way, err = s.wayWithoutGet(ctx, from.Size, can)
	}
	if err != nil {
		return ufs.Info{}, err
	}
	switch way {
	case byPut:
		return s.put(ctx, to, over, headers, bytes.NewReader(data), from.Size)
	case byParts:
		return s.inParts(ctx, to, over, headers, from.Size, func(ctx context.Context, u ufs.Upload, number int, e block.Extent) (string, error) {
			return s.copyPart(ctx, u, number, source, e)
		})
	default:
		return s.copyWhole(ctx, from, to, over, headers, can)
	}
}

// copyWhole copies with one CopyObject.
func (s *Store) copyWhole(ctx context.Context, from ufs.Info, to ufs.Draft, over string, headers http.Header, can abilities) (ufs.Info, error) {
	if headers.Get(tagsHeader) != "" {
		headers.Set(tagsHeader+"-Directive", "REPLACE")
	}
	return s.commit(ctx, to, over, from.Size, can, func(conditions http.Header) (written, error) {
		ifSource, err := s.require(ctx, can.source, sourcePrefix, from.Path, from.Tag)
		if err != nil {
			return written{}, err
		}
		return s.copyObject(ctx, from.Path, to.Path, headers, conditions, ifSource)
	})
}

// propertiesOfCopy returns the headers of the object that to makes of a version.
func (s *Store) propertiesOfCopy(ctx context.Context, from ufs.Object, to ufs.Draft, can abilities) (http.Header, error) {
	found, inherited, err := s.describeFile(ctx, from.Path)
	if errors.Is(err, errs.IsDir) {
		err = errs.NotFound
	}
	if err := cmp.Or(err, ufs.CheckVersion(found.Tag, from.Tag)); err != nil {
		return nil, err
	}
	if found.Size != from.Length {
		return nil, errs.E(errs.Stale, "", "", &lengthError{got: found.Size, want: from.Length})
	}
	if inherited, err = s.inherit(ctx, from.Path, inherited, true, can); err != nil {
		return nil, err
	}
	if inherited.Get(typeHeader) == typeByName(from.Path) && typeByName(to.Path) != "" {
		inherited.Del(typeHeader) // it came from the name, and goes with it
	}
	return s.properties(to, inherited)
}

// readWhole fills data with all of a version.
func (s *Store) readWhole(ctx context.Context, obj ufs.Object, data []byte) error {
	body, err := s.Read(ctx, obj, block.Extent{Length: obj.Length})
	if err != nil {
		return err
	}
	_, err = io.ReadFull(body, data)
	return errors.Join(err, body.Close())
}
