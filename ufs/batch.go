package ufs

import "context"

// MaxBatch is the most files of one call of RemoveFiles.
const MaxBatch = 1000

// BatchRemover is a Writer that has cheaper ways to remove files whose versions do not matter.
type BatchRemover interface {
	// RemoveFiles removes files of dir, which stays, and reports for each whether it is
	// known to be gone. Of the others Remove tells why not; after an error any of them may
	// be gone. It is for trees that go as a whole: the tags are sent along, but a server
	// may ignore them and remove a later version.
	RemoveFiles(ctx context.Context, dir string, files []Object) (removed []bool, err error)
	// Unlink is Writer.Remove of a file in one request, with its tag sent along in the same way.
	Unlink(ctx context.Context, file Info, prune bool) error
}
