package segment

import (
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/vfs"
)

// Read fills p with the bytes of a span, which has as many, from a replica of its segment.
func (s *Store) Read(p []byte, replica uint64, span block.Span) error {
	if len(p) > 0 && (!span.Valid() || int64(len(p)) > span.Length) {
		return errs.E(errs.Invalid, "read segment", s.name(replica), fmt.Errorf("the extent %v is not valid for %d bytes", span, len(p)))
	}
	return s.reading(replica, func(f vfs.File) error { return s.read(f, p, span) })
}

func (s *Store) reading(replica uint64, read func(vfs.File) error) error {
	f, err := s.fs.OpenFile(s.name(replica), os.O_RDONLY, 0)
	if err == nil {
		defer f.Close()
		err = read(f)
	}
	return diskError("read segment", s.name(replica), err)
}

func (s *Store) read(f vfs.File, p []byte, span block.Span) error {
	buf := s.buffers.Get().(*recordBuffer) //nolint:forcetypeassert // the pool holds nothing else
	defer s.buffers.Put(buf)
	for at, skip := span.Position, span.Skip; len(p) > 0; at, skip = at+block.RecordHeader+span.Stride, 0 {
		n, err := f.ReadAt(buf[:block.RecordHeader+span.Stride], at)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		data, err := parseRecord(span.Segment, at, buf[:n])
		if err == nil && int64(len(data)) < min(skip+int64(len(p)), span.Stride) {
			err = errors.New("it is shorter than its extent")
		}
		if err != nil {
			return damaged(f, at, err)
		}
		p = p[copy(p, data[skip:]):]
	}
	return nil
}

func damaged(f io.ReaderAt, position int64, why error) error {
	if err := checkFormat(f); err != nil {
		return err
	}
	return errs.E(errs.Corrupt, "", "", fmt.Errorf("the record at %d is damaged: %w", position, why)).WithHint("check the disk")
}

// ReadRecords returns the records of a replica from a position on, as they are stored: those that
// begin before end and fit into buf, up to the first damaged one. Without any it fails.
func (s *Store) ReadRecords(buf []byte, segment, replica uint64, position, end int64) (records []byte, err error) {
	err = s.reading(replica, func(f vfs.File) (err error) {
		records, err = readRecords(f, buf, segment, position, end)
		return err
	})
	return records, err
}

func readRecords(f io.ReaderAt, buf []byte, segment uint64, position, end int64) ([]byte, error) {
	n, err := f.ReadAt(buf, position)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	whole, _, err := scanRecords(segment, position, end, buf[:n])
	if whole == 0 {
		return nil, damaged(f, position, err)
	}
	return buf[:whole], nil
}

// Verify reads the records of a replica that begin before end. It reads the disk, not the
// kernel's cache, and leaves nothing there.
func (s *Store) Verify(buf []byte, segment, replica uint64, end int64) error {
	return s.reading(replica, func(f vfs.File) error {
		uncache(f)
		defer uncache(f)
		for position := int64(Start); position < end; {
			records, err := readRecords(f, buf, segment, position, end)
			if err != nil {
				return err
			}
			position += int64(len(records))
		}
		return nil
	})
}

func uncache(f vfs.File) {
	if file, ok := vfs.OSFile(f); ok {
		_ = unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED) // only advice
	}
}
