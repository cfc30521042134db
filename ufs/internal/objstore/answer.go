package objstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Answer is what the head of a GET's answer says.
type Answer struct {
	Status       int
	ETag         string
	Modified     time.Time
	ContentRange string
	Length       int64 // of the body; -1 if it is not said
	Header       http.Header
	Checksums    bool // they were asked for
}

// AnswerOf returns what the head of resp says.
func AnswerOf(resp *http.Response, checksums bool) Answer {
	a := Answer{
		Status: resp.StatusCode, ETag: resp.Header.Get("Etag"),
		ContentRange: resp.Header.Get("Content-Range"), Length: resp.ContentLength, Header: resp.Header, Checksums: checksums,
	}
	// A time that cannot be read is none: the tag will differ.
	a.Modified, _ = http.ParseTime(strings.TrimSpace(resp.Header.Get("Last-Modified")))
	return a
}

// ByteRange is the Range header that asks for e.
func ByteRange(e block.Extent) string {
	b := make([]byte, 0, 48)
	b = append(b, "bytes="...)
	b = strconv.AppendInt(b, e.Offset, 10)
	b = append(b, '-')
	b = strconv.AppendInt(b, e.End()-1, 10)
	return string(b)
}

// Accept returns the body of an answer to a GET of the bytes e of obj, unless it is an answer to something
// else. Then it closes the body.
func (c *Config) Accept(a Answer, body io.ReadCloser, obj ufs.Object, e block.Extent) (io.ReadCloser, error) {
	err := checkAnswer(a, obj, e)
	if err == nil && obj.AsFile && c.ShowsLinks && a.Header.Get(DraftHeader) != "" && IsLinkMode(a.Header.Get(modeHeader)) {
		err = ErrUnknownLink
	}
	if err == nil {
		body, err = checkLength(a, body, e.Length)
	}
	if err != nil {
		_ = body.Close() // not drained: it may be as long as the object
		return nil, err
	}
	if obj.Metadata != nil {
		*obj.Metadata = c.metadataOf(a.Header, a.Checksums)
	}
	return body, nil
}

// checkAnswer holds a GET's answer against what was asked for.
func checkAnswer(a Answer, obj ufs.Object, e block.Extent) error {
	whole := e == (block.Extent{Length: obj.Length})
	v := Object{ETag: a.ETag, Modified: a.Modified, Size: obj.Length}
	if tag := v.Tag(); tag != obj.Tag {
		return errs.E(errs.Stale, "", "", fmt.Errorf("the version is %s, not %s", tag, obj.Tag))
	}
	switch {
	case a.Status == 206:
		if err := checkContentRange(a.ContentRange, obj, e); err != nil {
			return err
		}
	case a.Status == 200 && whole:
		// The length says the rest.
	case a.Status == 200:
		return errs.E(errs.Unsupported, "", "", errors.New("the server ignores the Range header and sends the whole object"))
	default:
		return errs.E(errs.Unavailable, "", "", fmt.Errorf("unexpected HTTP status %d", a.Status))
	}
	// Without a length the body itself is counted.
	if a.Length < 0 || a.Length == e.Length {
		return nil
	}
	if a.Status == 200 { // a whole object of another length
		return errs.E(errs.Stale, "", "", &LengthError{got: a.Length, want: obj.Length})
	}
	return errs.E(errs.Corrupt, "", "", &LengthError{got: a.Length, want: e.Length})
}

// checkContentRange holds "bytes FIRST-LAST/LENGTH" against what was asked for.
func checkContentRange(header string, obj ufs.Object, e block.Extent) error {
	span, total, _ := strings.Cut(strings.TrimPrefix(header, "bytes "), "/")
	if length, err := strconv.ParseInt(total, 10, 64); err == nil && length != obj.Length {
		return errs.E(errs.Stale, "", "", &LengthError{got: length, want: obj.Length})
	}
	want := ByteRange(e)[len("bytes="):]
	if span != want || total != strconv.FormatInt(obj.Length, 10) || !strings.HasPrefix(header, "bytes ") {
		return errs.E(errs.Corrupt, "", "", fmt.Errorf("the server answers with Content-Range %q, asked for was bytes %s/%d", header, want, obj.Length))
	}
	return nil
}

// maxUnsaid is how long an answer may be that does not say its length.
const maxUnsaid = 64 << 20

// checkLength buffers a body without a Content-Length, such as one that is decompressed on the
// way, and checks that it has length bytes. What is returned gets cached, so it must be known
// to be complete first.
func checkLength(a Answer, body io.ReadCloser, length int64) (io.ReadCloser, error) {
	if a.Length >= 0 {
		return body, nil
	}
	if length > maxUnsaid {
		return body, errs.E(errs.Unsupported, "", "", errors.New("the server does not say how much it sends"))
	}
	data, err := io.ReadAll(io.LimitReader(body, length+1))
	switch n := int64(len(data)); {
	case err != nil:
		return body, errs.E(errs.Unavailable, "", "", fmt.Errorf("%d bytes are missing: %w", length-n, err))
	case n != length:
		return body, errs.E(errs.Unavailable, "", "", &LengthError{got: n, want: length})
	}
	return struct {
		io.Reader
		io.Closer
	}{bytes.NewReader(data), body}, nil
}

// LengthError is that of an answer with another number of bytes than was asked for.
type LengthError struct{ got, want int64 }

func (e *LengthError) Error() string {
	if e.got > e.want {
		return fmt.Sprintf("there are more than the %d bytes that were asked for", e.want)
	}
	return fmt.Sprintf("there are %d bytes, not %d", e.got, e.want)
}
