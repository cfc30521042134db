// Package backup is the file format of a backup of the masters: a line with its version, one
// gzip stream, and the SHA-256 of both. The stream holds JSON values: a Head, and then an Item
// for each file of the load jobs and for each part of the trees of native under-stores.
package backup

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io"
	"os"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
)

const (
	kind  = "millrace backup "
	magic = kind + "1\n"
)

// Head is the state machine as of a moment.
type Head struct {
	Taken  time.Time   `json:"taken"`
	Tables []fsm.Table `json:"tables"`
}

// Item is one file of package jobfiles, or else a part of the trees.
type Item struct {
	Name    string     `json:"name"`
	Content []byte     `json:"content"`
	Trees   *fsm.Table `json:"trees,omitempty"`
}

// Write writes a backup of the values that fill encodes, up to the checksum, which
// it returns.
func Write(w io.Writer, fill func(*json.Encoder) error) ([]byte, error) {
	sum := sha256.New()
	w = io.MultiWriter(w, sum)
	if _, err := io.WriteString(w, magic); err != nil {
		return nil, err
	}
	packed := gzip.NewWriter(w)
	if err := fill(json.NewEncoder(packed)); err != nil {
		return nil, err
	}
	if err := packed.Close(); err != nil {
		return nil, err
	}
	return sum.Sum(nil), nil
}

// Read checks all of a backup, and then returns its head and the values behind it.
func Read(f *os.File) (head Head, rest *json.Decoder, err error) {
	first := make([]byte, len(magic))
	switch _, err := f.ReadAt(first, 0); {
	case err != nil && !errors.Is(err, io.EOF):
		return head, nil, err
	case !bytes.HasPrefix(first, []byte(kind)):
		return head, nil, errs.E(errs.Invalid, "", "", errors.New("it is no backup of masters")).WithHint("`millrace masters backup` makes one")
	}
	length, err := verify(f)
	if err != nil {
		return head, nil, err
	}
	if string(first) != magic {
		return head, nil, errs.E(errs.Unsupported, "", "", errors.New("its format is that of a later release")).WithHint("use the release that wrote it")
	}
	packed, err := gzip.NewReader(io.NewSectionReader(f, int64(len(magic)), length-int64(len(magic))))
	if err != nil {
		return head, nil, err
	}
	rest = json.NewDecoder(packed)
	err = rest.Decode(&head)
	return head, rest, err
}

// verify compares the checksum, and returns the length of what comes before it.
func verify(f *os.File) (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	length, sum := max(info.Size()-sha256.Size, 0), sha256.New()
	if _, err := io.Copy(sum, io.NewSectionReader(f, 0, length)); err != nil {
		return 0, err
	}
	want, err := io.ReadAll(io.NewSectionReader(f, length, sha256.Size))
	if err == nil && !bytes.Equal(sum.Sum(nil), want) {
		err = errs.E(errs.Corrupt, "", "", errors.New("it is damaged or cut short: its checksum does not match")).WithHint("use another copy, or an earlier backup")
	}
	return length, err
}
