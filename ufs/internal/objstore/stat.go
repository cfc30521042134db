package objstore

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"millrace/internal/errs"
	"millrace/ufs"
)

// FolderMark ends the keys of the empty objects by which Hadoop marks, or once
// marked, the directory of the name before it. They are no files.
const FolderMark = "_$folder$"

// Stat describes path: one HEAD for a file that has bytes, a HEAD and a LIST of
// one key for an empty object, a directory or nothing.
func (s *Store) Stat(ctx context.Context, path string) (ufs.Info, error) {
	if err := s.checkPath("stat", path); err != nil {
		return ufs.Info{}, err
	}
	if s.cfg.Credentials == nil {
		return s.stat(ctx, path)
	}
	before := s.cfg.Credentials()
	info, err := s.stat(ctx, path)
	if err != nil && before != nil && s.cfg.Credentials() != before {
		// A HEAD is not told that it is refused for its keys. The list that was, and
		// had them replaced, came after it.
		return s.stat(ctx, path)
	}
	return info, err
}

func (s *Store) stat(ctx context.Context, path string) (ufs.Info, error) {
	const op = "stat"
	var refusal error // to say whether there is an object
	if path != "" {
		info, err := s.statObject(ctx, path)
		switch {
		case err == nil && info.Size > 0:
			return info, nil
		case err == nil:
			return s.statEmpty(ctx, info)
		case errors.Is(err, errs.IsDir):
			return ufs.Info{Path: path, Type: ufs.Dir}, nil
		case errors.Is(err, errs.Permission):
			refusal = err
		case !errors.Is(err, errs.NotFound):
			return ufs.Info{}, err
		}
	}
	exists, err := s.dirExists(ctx, op, path)
	switch {
	case exists:
		return ufs.Info{Path: path, Type: ufs.Dir}, nil
	case path != "" && (refusal != nil || errors.Is(err, errs.Permission)):
		return s.statRefused(ctx, path, refusal, err)
	case err != nil:
		return ufs.Info{}, err
	default:
		return ufs.Info{}, errs.E(errs.NotFound, op, s.cfg.Name(path), nil)
	}
}

// statEmpty tells an empty file from the mark of a directory. Without the right to list below
// it, it counts as a file.
func (s *Store) statEmpty(ctx context.Context, info ufs.Info) (ufs.Info, error) {
	exists, err := s.dirExists(ctx, "stat", info.Path)
	switch {
	case err != nil && !errors.Is(err, errs.Permission):
		return ufs.Info{}, err
	case exists:
		return ufs.Info{Path: info.Path, Type: ufs.Dir}, nil
	default:
		return info, nil
	}
}

// statRefused describes a path for which the server refuses a request. Credentials that may not
// list the whole bucket get 403 for a HEAD of a missing key, and those restricted to other
// prefixes get it for a list below the path. noObject and noDir are these refusals. Another
// list may be allowed, and give the answer.
func (s *Store) statRefused(ctx context.Context, path string, noObject, noDir error) (ufs.Info, error) {
	const op = "stat"
	if noDir != nil && !errors.Is(noDir, errs.Permission) {
		return ufs.Info{}, noDir
	}
	refusal := cmp.Or(noObject, noDir)
	key := s.cfg.Key(path)
	in := Query{Prefix: key, Delimited: true, Most: 1} // the object first, if there is one
	if noDir != nil {
		// The directory may stand in the list of the one above it.
		above, _ := ufs.Split(path)
		in = Query{Prefix: s.cfg.DirKey(above), Delimited: true, Most: s.cfg.PageSize}
		_, last := utf8.DecodeLastRuneInString(key)
		if after := key[:len(key)-last]; after > in.Prefix {
			in.After = after // past most of what sorts before it
		}
	}
	p, err := s.bucket.List(ctx, in)
	if err != nil {
		if err = s.cfg.Fail(op, path, err); errors.Is(err, errs.Permission) {
			err = refusal
		}
		return ufs.Info{}, err
	}
	if slices.ContainsFunc(p.Objects, func(o Object) bool { return o.Key == key }) {
		return ufs.Info{}, refusal
	}
	switch found, known := p.Holds(key + "/"); {
	case found:
		return ufs.Info{Path: path, Type: ufs.Dir}, nil
	case known || noDir == nil:
		return ufs.Info{}, errs.E(errs.NotFound, op, s.cfg.Name(path), nil)
	default:
		return ufs.Info{}, refusal
	}
}

// statObject describes the object whose key the path is.
func (s *Store) statObject(ctx context.Context, path string) (ufs.Info, error) {
	head, err := s.head(ctx, path, HeadOptions{})
	if err == nil {
		err = s.cfg.Fail("stat", path, s.readLink(ctx, &head.Object))
	}
	if err != nil {
		return ufs.Info{}, err
	}
	return head.Info(path, head.Now), nil
}

// describe is statObject that returns the headers of the answer too, and reads no link.
func (s *Store) describe(ctx context.Context, path string) (ufs.Info, http.Header, error) {
	return s.describeWith(ctx, path, HeadOptions{})
}

func (s *Store) describeWith(ctx context.Context, path string, opts HeadOptions) (ufs.Info, http.Header, error) {
	head, err := s.head(ctx, path, opts)
	if err != nil {
		return ufs.Info{}, nil, err
	}
	return head.Info(path, head.Now), head.Header, nil
}

func (s *Store) head(ctx context.Context, path string, opts HeadOptions) (Head, error) {
	head, err := s.bucket.Head(ctx, s.cfg.Key(path), opts)
	switch {
	case err != nil:
		return head, s.cfg.Fail("stat", path, err)
	case head.Folder:
		return head, errs.E(errs.IsDir, "stat", s.cfg.Name(path), nil)
	case head.Size == 0 && strings.HasSuffix(path, FolderMark):
		return head, errs.E(errs.NotFound, "stat", s.cfg.Name(path), errors.New("this object marks a directory"))
	default:
		return head, nil
	}
}

// describeFile is describe, also for credentials that get "access denied" for a missing object.
// To those, a directory is errs.IsDir.
func (s *Store) describeFile(ctx context.Context, path string) (ufs.Info, http.Header, error) {
	info, headers, err := s.describe(ctx, path)
	if errors.Is(err, errs.Permission) {
		if _, err = s.statRefused(ctx, path, err, nil); err == nil {
			err = errs.E(errs.IsDir, "stat", s.cfg.Name(path), nil)
		}
	}
	return info, headers, err
}

// dirExists reports whether any key is below path. The root exists when its
// bucket does.
func (s *Store) dirExists(ctx context.Context, op, path string) (bool, error) {
	// With a delimiter, since there are credentials that may list only so.
	found, err := HasKeys(ctx, s.bucket, s.cfg.DirKey(path), true)
	if err != nil {
		return false, s.cfg.Fail(op, path, err)
	}
	return found || path == "", nil
}
