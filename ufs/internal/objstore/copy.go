package objstore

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
	byCopy  copyWay = iota // one request
	byPut                  // a GET and a PUT
	byParts                // an upload of copied parts
)

// MaxCopyByPut is the size up to which moving the bytes takes less time than the two more round
// trips of an upload.
const MaxCopyByPut = 256 << 10

// wayToCopy chooses the cheapest way on which the server honors conditions: many honor them on a
// PUT and on the completion of an upload, but not on a copy. can is what it does about copies.
func (s *Store) wayToCopy(ctx context.Context, size int64, can Abilities) (copyWay, error) {
	if size <= MaxCopyByPut && (!can.GuardsCopies() || can.MayNotCopy && size == 0 || size > s.cfg.WholeLimit) {
		if puts, err := s.bucket.Abilities(ctx, Puts); err != nil || puts.Guards() {
			return byPut, err
		}
	}
	return s.wayWithoutGet(ctx, size, can)
}

// wayWithoutGet is wayToCopy for an object that is not to be downloaded. Servers that copy no
// parts copy objects of any size.
func (s *Store) wayWithoutGet(ctx context.Context, size int64, can Abilities) (copyWay, error) {
	large := size > s.cfg.WholeLimit
	if can.GuardsCopies() && !large {
		return byCopy, nil
	}
	switch uploads, err := s.bucket.Abilities(ctx, Uploads); {
	case !uploads.GuardsPartCopies() && (!large || uploads.NoPartCopy):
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
	return info, errs.Wrap(err, "copy", s.cfg.Name(from.Path)+" to "+s.cfg.Name(to.Path))
}

// copyFile copies one version of a file, with its headers.
func (s *Store) copyFile(ctx context.Context, from ufs.Info, to ufs.Draft, over string) (ufs.Info, error) {
	can, err := s.bucket.Abilities(ctx, Copies)
	if err != nil {
		return ufs.Info{}, err
	}
	way, err := s.wayToCopy(ctx, from.Size, can)
	if err != nil {
		return ufs.Info{}, err
	}
	source := ufs.Object{Path: from.Path, Tag: from.Tag, Length: from.Size}
	var data *bytes.Reader
	var reading errgroup.Group
	if way == byPut {
		reading.Go(func() (err error) {
			data, err = s.readAll(ctx, source, block.Extent{Length: from.Size})
			return err
		})
	}
	headers, err := s.propertiesOfCopy(ctx, source, to)
	if reading.Wait() != nil && err == nil { // the server may still be able to copy it
		way, err = s.wayWithoutGet(ctx, from.Size, can)
	}
	if err != nil {
		return ufs.Info{}, err
	}
	var info ufs.Info
	switch way {
	case byPut:
		return s.put(ctx, to, over, headers, data, from.Size)
	case byParts:
		info, err = s.inParts(ctx, to, over, headers, from.Size, parts{ownPartSize, func(ctx context.Context, u ufs.Upload, number int, e block.Extent) (string, error) {
			return s.copyPart(ctx, u, number, source, e)
		}})
	default:
		info, err = s.copyWhole(ctx, from, to, over, headers, can)
	}
	if can.MayNotCopy && errs.KindOf(err) == errs.Unsupported && !errors.Is(err, ufs.ErrUnconfirmed) {
		return s.copyByReading(ctx, source, to, over, headers)
	}
	return info, err
}

// readPartSize is how much of an object copyByReading has in memory for each request.
const readPartSize = 16 << 20

// copyByReading copies for a server that cannot.
func (s *Store) copyByReading(ctx context.Context, from ufs.Object, to ufs.Draft, over string, headers http.Header) (ufs.Info, error) {
	if from.Length <= readPartSize {
		data, err := s.readAll(ctx, from, block.Extent{Length: from.Length})
		if err != nil {
			return ufs.Info{}, err
		}
		return s.put(ctx, to, over, headers, data, from.Length)
	}
	return s.inParts(ctx, to, over, headers, from.Length, parts{readPartSize, func(ctx context.Context, u ufs.Upload, number int, e block.Extent) (string, error) {
		data, err := s.readAll(ctx, from, e)
		if err != nil {
			return "", err
		}
		return s.putPart(ctx, u, number, data, e.Length)
	}})
}

// copyWhole copies with one request.
func (s *Store) copyWhole(ctx context.Context, from ufs.Info, to ufs.Draft, over string, headers http.Header, can Abilities) (ufs.Info, error) {
	return s.commit(ctx, to, over, from.Size, headers, can, func(onTo Condition) (Written, error) {
		onFrom, err := s.require(ctx, can.Source, from.Path, from.Tag)
		if err != nil {
			return Written{}, err
		}
		return s.bucket.Copy(ctx, s.cfg.Key(from.Path), s.cfg.Key(to.Path), headers, onFrom, onTo)
	})
}

// propertiesOfCopy returns the headers of the object that to makes of a version.
func (s *Store) propertiesOfCopy(ctx context.Context, from ufs.Object, to ufs.Draft) (http.Header, error) {
	found, inherited, err := s.describeFile(ctx, from.Path)
	if errors.Is(err, errs.IsDir) {
		err = errs.NotFound
	}
	if err := cmp.Or(err, ufs.CheckVersion(found.Tag, from.Tag)); err != nil {
		return nil, err
	}
	if found.Size != from.Length {
		return nil, errs.E(errs.Stale, "", "", &LengthError{got: found.Size, want: from.Length})
	}
	if inherited, err = s.inherit(ctx, from.Path, inherited, true, Copies); err != nil {
		return nil, err
	}
	if inherited.Get(TypeHeader) == typeByName(from.Path) && typeByName(to.Path) != "" {
		inherited.Del(TypeHeader) // it came from the name, and goes with it
	}
	return s.properties(to, inherited)
}

// readAll returns the bytes e of a version.
func (s *Store) readAll(ctx context.Context, obj ufs.Object, e block.Extent) (*bytes.Reader, error) {
	if e.IsEmpty() {
		return &bytes.Reader{}, nil
	}
	body, err := s.Read(ctx, obj, e)
	if err != nil {
		return nil, err
	}
	data := make([]byte, e.Length)
	_, err = io.ReadFull(body, data)
	return bytes.NewReader(data), errors.Join(err, body.Close())
}
