package transfer

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/cespare/xxhash/v2"

	"millrace/internal/errs"
)

const (
	// maxVersions is how often a file that changes while it is read is tried.
	maxVersions = 3
	// clockTick is for how long after a change another one may leave a file's time as it is.
	clockTick = 20 * time.Millisecond
)

var errChanged error = errs.Errorf(errs.Busy, "its source keeps changing while it is read").WithHint("copy it when its writer is done")

// steadyReader reads a local file, and ends with errChanged in place of io.EOF unless the bytes are those of one
// version. Those of a file that only grows are.
type steadyReader struct {
	file   *os.File
	opened fs.FileInfo
	young  bool
	read   int64
	sum    *xxhash.Digest
}

func newSteadyReader(f *os.File, fi fs.FileInfo) *steadyReader {
	return &steadyReader{file: f, opened: fi, young: time.Since(fi.ModTime()).Abs() < clockTick && fi.Size() > 0, sum: xxhash.New()}
}

func (r *steadyReader) Read(p []byte) (int, error) {
	n, err := r.file.Read(p)
	r.read += int64(n)
	if _, _ = r.sum.Write(p[:n]); !errors.Is(err, io.EOF) {
		return n, err
	}
	now, err := r.file.Stat()
	if err != nil {
		return n, err
	}
	if !r.young && now.Size() == r.opened.Size() && now.ModTime().Equal(r.opened.ModTime()) {
		return n, io.EOF
	}
	again := xxhash.New()
	if _, err := io.Copy(again, io.NewSectionReader(r.file, 0, r.read)); err != nil {
		return n, err
	}
	if again.Sum64() != r.sum.Sum64() || r.read < r.opened.Size() {
		return n, errChanged
	}
	return n, io.EOF
}
