package copyjob

import (
	"bufio"
	"cmp"
	"encoding/gob"
	"errors"
	"io"
	"math"
	"os"

	"millrace/internal/errs"
)

// spool keeps keys in a file without a name, which is made for the first key.
type spool struct {
	dir    string
	file   *os.File
	buffer *bufio.Writer
	keys   *gob.Encoder
}

func (s *spool) isEmpty() bool { return s.file == nil }

func (s *spool) add(key string) (err error) {
	if s.isEmpty() {
		if s.file, err = os.CreateTemp(s.dir, "spool-"); err != nil {
			return s.failure(err)
		}
		s.buffer = bufio.NewWriter(s.file)
		s.keys, err = gob.NewEncoder(s.buffer), os.Remove(s.file.Name())
	}
	return s.failure(cmp.Or(err, s.keys.Encode(key)))
}

// all yields a node for each key of a spool that is not empty.
func (s *spool) all(yield func(*node, error) bool) {
	err := s.buffer.Flush()
	for keys := gob.NewDecoder(io.NewSectionReader(s.file, 0, math.MaxInt64)); err == nil; {
		var n node
		if err = keys.Decode(&n.key); errors.Is(err, io.EOF) || err == nil && !yield(&n, nil) {
			return
		}
	}
	yield(nil, s.failure(err))
}

func (s *spool) failure(err error) error {
	return errs.Wrap(err, "spool names in", s.dir)
}

func (s *spool) close() {
	if !s.isEmpty() {
		_ = s.file.Close() // nothing of it is needed any more
	}
}
