package wire

import (
	"cmp"

	"millrace/api"
)

// NamesOf returns the names that an operation is about.
func NamesOf(op *api.TreeOp) (names []*api.TreeName) {
	for _, at := range []*api.TreeName{
		op.GetMake().GetAt(), op.GetLink().GetAt(), op.GetUnlink().GetAt(), op.GetRename().GetFrom(), op.GetRename().GetTo(),
		op.GetSetAttr().GetAt(), op.GetCommit().GetAt(),
	} {
		if at != nil {
			names = append(names, at)
		}
	}
	return names
}

// InodeOf returns the inode that an operation changes by its number; 0 if there is none.
func InodeOf(op *api.TreeOp) uint64 {
	return cmp.Or(op.GetLink().GetInode(), op.GetSetAttr().GetInode(), op.GetCommit().GetInode(), op.GetWriterStep().GetInode(), op.GetRange().GetInode())
}
