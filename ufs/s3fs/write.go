package s3fs

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
	"millrace/ufs"
	"millrace/ufs/internal/backend"
)

var _ ufs.Writer = (*Store)(nil)

// Put implements ufs.Writer, with one request for up to 5 GiB.
func (s *Store) Put(ctx context.Context, d ufs.Draft, over string, body io.ReaderAt, size int64) (ufs.Info, error) {
	info, err := s.putDraft(ctx, d, over, body, size)
	return info, errs.Wrap(err, "write", s.name(d.Path))
}

func (s *Store) putDraft(ctx context.Context, d ufs.Draft, over string, body io.ReaderAt, size int64) (ufs.Info, error) {
	headers, err := s.checkDraft(d, size)
	if err != nil {
		return ufs.Info{}, err
	}
	if over != ufs.Absent {
		can, err := s.puts.get(ctx)
		if err != nil {
			return ufs.Info{}, err
		}
		if headers, err = s.propertiesOver(ctx, d, can); err != nil {
			return ufs.Info{}, err
		}
	}
	if size <= s.wholeLimit {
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

// hasChecksum reports whether h has a checksum. A request can have only one.
func hasChecksum(h http.Header) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(h)), isChecksum)
}

func isChecksum(name string) bool {
	return strings.HasPrefix(strings.ToLower(name), objmeta.ChecksumPrefix)
}

// checkDraft returns the headers of d, or why it cannot be a file of this size.
func (s *Store) checkDraft(d ufs.Draft, size int64) (http.Header, error) {
	if err := ufs.CheckChange(s.writable, d.Path); err != nil {
		return nil, err
	}
	switch {
	case size < 0:
		return nil, errs.E(errs.Invalid, "", "", fmt.Errorf("a file cannot have %d bytes", size))
	case size == 0 && strings.HasSuffix(d.Path, folderMark):
		return nil, errs.E(errs.Invalid, "", "", errors.New("an empty object of this name would mark a directory"))
	}
	return s.properties(d, nil)
}

func (s *Store) put(ctx context.Context, d ufs.Draft, over string, headers http.Header, body io.ReaderAt, size int64) (ufs.Info, error) {
	if size > s.wholeLimit {
		return s.inParts(ctx, d, over, headers, size, func(ctx context.Context, u ufs.Upload, number int, e block.Extent) (string, error) {
			return s.putPart(ctx, u, number, io.NewSectionReader(body, e.Offset, e.Length), e.Length)
		})
	}
	can, err := s.puts.get(ctx)
	if err != nil {
		return ufs.Info{}, err
	}
	return s.commit(ctx, d, over, size, can, func(conditions http.Header) (written, error) {
		return s.putObject(ctx, d.Path, content{body, size, can.checksum}, headers, conditions)
	})
}

// commit has send make the object of d in place of the version over.
func (s *Store) commit(
	ctx context.Context, d ufs.Draft, over string, size int64, can abilities, send func(conditions http.Header) (written, error),
) (ufs.Info, error) {
	if err := can.vendor.takes(d.Path); err != nil {
		return ufs.Info{}, err
	}
	var info ufs.Info
	took := func() (ours bool, err error) {
		info, ours, err = s.madeBy(ctx, d, size)
		return ours && info.Tag != over, err // the version before may be of the same draft
	}
	err := s.repeat(ctx, func() error {
		conditions, err := s.require(ctx, can.on(over), "", d.Path, over)
		if err != nil {
			return err
		}
		w, err := send(conditions)
		if err != nil {
			return err
		}
		if _, strong := strongTag(w.etag); strong {
			info = s.fileInfo(d.Path, version{etag: w.etag, modified: w.at, length: size}, w.at)
			return nil
		}
		info, err = s.confirm(ctx, d, size, w)
		return err
	}, took)
	if err != nil {
		return ufs.Info{}, goneIsStale(err)
	}
	return info, nil
}

// confirm describes the object of d after an answer without a strong ETag.
func (s *Store) confirm(ctx context.Context, d ufs.Draft, size int64, w written) (ufs.Info, error) {
	info, id, err := s.Current(ctx, d.Path)
	switch {
	case err == nil && info.Size == size && (id != "" && id == d.ID || id == "" && w.etag != ""):
		return info, nil
	case w.etag == "":
		return info, errNoResult
	case err == nil || isNoFile(err):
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

// require returns the headers, which begin with prefix, that tie a request to one version
// of path. Where the server cannot be trusted with them, it compares the version first.
func (s *Store) require(ctx context.Context, support support, prefix, path, tag string) (http.Header, error) {
	if strings.HasPrefix(tag, tagTime) {
		support = refused // there is no ETag to name
	}
	if support != honored {
		found, _, err := s.Current(ctx, path)
		if err != nil && (!isNoFile(err) || tag != ufs.Absent) {
			return nil, err
		}
		if err := ufs.CheckVersion(found.Tag, tag); err != nil {
			return nil, err
		}
	}
	return support.condition(prefix, tag), nil
}

func isNoFile(err error) bool { return errors.Is(err, errs.NotFound) || errors.Is(err, errs.IsDir) }

// madeBy reports whether the object at the path of d is the one that d made.
func (s *Store) madeBy(ctx context.Context, d ufs.Draft, size int64) (ufs.Info, bool, error) {
	info, id, err := s.Current(ctx, d.Path)
	if isNoFile(err) {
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
		return ufs.Info{}, "", errs.E(errs.IsDir, "stat", s.uri, nil)
	}
	info, headers, err := s.describeFile(ctx, path)
	return info, headers.Get(draftHeader), err
}

// Abandon implements ufs.Writer. A PUT that was cut off leaves nothing behind.
func (s *Store) Abandon(_ context.Context, d ufs.Draft) error {
	return errs.Wrap(ufs.CheckChange(s.writable, d.Path), "abandon", s.name(d.Path))
}
