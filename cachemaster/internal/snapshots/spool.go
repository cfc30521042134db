package snapshots

import (
	"bufio"
	"errors"
	"io"
	"math"
	"os"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/internal/errs"
)

// A batch has up to so many names, or a little more than so many bytes.
const (
	batchNodes = 512
	batchBytes = 512 << 10
)

// spool is a file without a name that holds the names of a tree.
type spool struct {
	file   *os.File
	w      *bufio.Writer
	inodes uint64 // so far, which is the index of the next one
}

func newSpool(dir string) (*spool, error) {
	file, err := os.CreateTemp(dir, "spool-")
	if err != nil {
		return nil, errs.Wrap(err, "make a spool file", "")
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &spool{file: file, w: bufio.NewWriterSize(file, batchBytes)}, nil
}

func (s *spool) close() { _ = s.file.Close() } // nothing of it is needed any more

func (s *spool) add(node *api.TreeNode) error {
	if node.GetInode() != nil {
		s.inodes++
	}
	_, err := protodelim.MarshalTo(s.w, node)
	return err
}

// read passes over all nodes, in batches.
func (s *spool) read(use func([]*api.TreeNode) error) error {
	if err := s.w.Flush(); err != nil {
		return err
	}
	r := bufio.NewReaderSize(io.NewSectionReader(s.file, 0, math.MaxInt64), batchBytes)
	for {
		var nodes []*api.TreeNode
		for bytes := 0; len(nodes) < batchNodes && bytes < batchBytes; {
			node := &api.TreeNode{}
			if err := protodelim.UnmarshalFrom(r, node); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				return errs.Wrap(err, "read a spool file", "")
			}
			nodes, bytes = append(nodes, node), bytes+proto.Size(node)
		}
		if len(nodes) == 0 {
			return nil
		} else if err := use(nodes); err != nil {
			return err
		}
	}
}
