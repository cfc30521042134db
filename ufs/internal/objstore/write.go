package objstore

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

var _ ufs.Writer = (*Store)(nil)

// Put implements ufs.Writer, with one request up to Config.WholeLimit.
func (s *Store) Put(ctx context.Context, d ufs.Draft, over string, body io.ReaderAt, size int64) (ufs.Info, error) {
	info, err := s.putDraft(ctx, d, over, body, size)
	return info, errs.Wrap(err, "write", s.cfg.Name(d.Path))
}

func (s *Store) putDraft(ctx context.Context, d ufs.Draft, over string, body io.ReaderAt, size int64) (ufs.Info, error) {
	headers, err := s.checkDraft(d, size)
	if err != nil {
		return ufs.Info{}, err
	}
	if over != ufs.Absent {
		if headers, err = s.propertiesOver(ctx, d, Puts); err != nil {
			return ufs.Info{}, err
		}
	}
	if size <= s.cfg.WholeLimit {
		if keepChecksum(headers, d.Headers); d.MD5 != nil {
			headers.Set("Content-Md5", base64.StdEncoding.EncodeToString(d.MD5))
		}
	}
	return s.put(ctx, d, over, headers, body, size)
}

// keepChecksum adds the writer's checksum of the whole object to h, if its algorithm is one that
// servers know. They would ignore another, and so check nothing.
func keepChecksum(h http.Header, writers map[string]string) {
	for _, algorithm := range []string{"crc32", "crc32c", "crc64nvme", "sha1", "sha256"} {
		if name := objmeta.ChecksumPrefix + algorithm; writers[name] != "" {
			h.Set(name, writers[name])
			return
		}
	}
}

// checkDraft returns the headers of d, or why it cannot be a file of this size.
func (s *Store) checkDraft(d ufs.Draft, size int64) (http.Header, error) {
	if err := ufs.CheckChange(s.cfg.Writable, d.Path); err != nil {
		return nil, err
	}
	switch {
	case size < 0:
		return nil, errs.E(errs.Invalid, "", "", fmt.Errorf("a file cannot have %d bytes", size))
	case size == 0 && strings.HasSuffix(d.Path, FolderMark):
		return nil, errs.E(errs.Invalid, "", "", errors.New("an empty object of this name would mark a directory"))
	}
	return s.properties(d, nil)
}

func (s *Store) put(ctx context.Context, d ufs.Draft, over string, headers http.Header, body io.ReaderAt, size int64) (ufs.Info, error) {
	if size > s.cfg.WholeLimit {
		return s.inParts(ctx, d, over, headers, size, parts{ownPartSize, func(ctx context.Context, u ufs.Upload, number int, e block.Extent) (string, error) {
			return s.putPart(ctx, u, number, io.NewSectionReader(body, e.Offset, e.Length), e.Length)
		}})
	}
	can, err := s.bucket.Abilities(ctx, Puts)
	if err != nil {
		return ufs.Info{}, err
	}
	return s.commit(ctx, d, over, size, headers, can, func(c Condition) (Written, error) {
		return s.bucket.Put(ctx, s.cfg.Key(d.Path), io.NewSectionReader(body, 0, size), headers, c)
	})
}

// commit has send make the object of d in place of the version over.
func (s *Store) commit(
	ctx context.Context, d ufs.Draft, over string, size int64, headers http.Header, can Abilities, send func(Condition) (Written, error),
) (ufs.Info, error) {
	if err := can.takes(d.Path); err != nil {
		return ufs.Info{}, err
	}
	if err := s.checkACL(ctx, d.Path, headers); err != nil {
		return ufs.Info{}, err
	}
	var info ufs.Info
	took := func() (ours bool, err error) {
		info, ours, err = s.madeBy(ctx, d, size)
		return ours && info.Tag != over, err // the version before may be of the same draft
	}
	err := s.cfg.Repeat(ctx, func() error {
		c, err := s.require(ctx, can.On(over), d.Path, over)
		if err != nil {
			return err
		}
		w, err := send(c)
		if err != nil {
			return err
		}
		if _, strong := StrongTag(w.ETag); strong {
			info = (&Object{ETag: w.ETag, Modified: w.At, Size: size}).Info(d.Path, w.At)
			return nil
		}
		info, err = s.confirm(ctx, d, size, w)
		return err
	}, took)
	if err != nil {
		return ufs.Info{}, goneIsStale(err)
	}
	return s.keepACL(ctx, info, headers)
}

// confirm describes the object of d after an answer without a strong ETag.
func (s *Store) confirm(ctx context.Context, d ufs.Draft, size int64, w Written) (ufs.Info, error) {
	info, id, err := s.Current(ctx, d.Path)
	switch {
	case err == nil && info.Size == size && (id != "" && id == d.ID || id == "" && w.ETag != ""):
		return info, nil
	case w.ETag == "":
		return info, ErrNoResult
	case err == nil || IsNoFile(err):
		return info, ufs.ErrOvertaken
	default:
		return info, backend.Unconfirmed(err)
	}
}

// goneIsStale mends the kind of the 404 that a condition on a missing object gets.
func goneIsStale(err error) error {
	if errs.KindOf(err) == errs.NotFound {
		return errs.E(errs.Stale, "", "", errors.New("somebody else has removed the file"))
	}
	return err
}

// require returns the condition that ties a request to one version of path. Where the
// server cannot be trusted with it, it compares the version first.
func (s *Store) require(ctx context.Context, support Support, path, tag string) (Condition, error) {
	if strings.HasPrefix(tag, tagTime) {
		support = Refused // there is no ETag to name
	}
	if support != Honored {
		found, _, err := s.Current(ctx, path)
		if err != nil && (!IsNoFile(err) || tag != ufs.Absent) {
			return Condition{}, err
		}
		if err := ufs.CheckVersion(found.Tag, tag); err != nil {
			return Condition{}, err
		}
	}
	return support.Condition(tag), nil
}

// IsNoFile reports whether an error says that a path has no file.
func IsNoFile(err error) bool { return errors.Is(err, errs.NotFound) || errors.Is(err, errs.IsDir) }

// madeBy reports whether the object at the path of d is the one that d made.
func (s *Store) madeBy(ctx context.Context, d ufs.Draft, size int64) (ufs.Info, bool, error) {
	info, id, err := s.Current(ctx, d.Path)
	if IsNoFile(err) {
		return ufs.Info{}, false, nil
	}
	return info, id != "" && id == d.ID && info.Size == size, err
}

// Current implements ufs.Writer with one HEAD, to which a directory is errs.NotFound.
func (s *Store) Current(ctx context.Context, path string) (ufs.Info, string, error) {
	if err := s.checkPath("stat", path); err != nil {
		return ufs.Info{}, "", err
	}
	if path == "" {
		return ufs.Info{}, "", errs.E(errs.IsDir, "stat", s.cfg.URI, nil)
	}
	info, headers, err := s.describeFile(ctx, path)
	return info, headers.Get(DraftHeader), err
}

// Abandon implements ufs.Writer. A PUT that was cut off leaves nothing behind.
func (s *Store) Abandon(_ context.Context, d ufs.Draft) error {
	return errs.Wrap(ufs.CheckChange(s.cfg.Writable, d.Path), "abandon", s.cfg.Name(d.Path))
}
