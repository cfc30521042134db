package native

import (
	"context"
	"slices"

	"millrace/api"
	"millrace/cachemaster/tree"
	"millrace/internal/feature"
)

// admitACLs records the feature before the first ACL enters a tree. Until then it takes from an
// operation what matters only beside ACLs, and what older masters do not know.
func (s *Service) admitACLs(ctx context.Context, op *api.TreeOp) error {
	if s.Raft.State().Uses(feature.ACLs) {
		return nil
	}
	changes := []*api.AttrChange{op.GetMake().GetAttr(), op.GetSetAttr().GetAttr(), op.GetCommit().GetAttr()}
	for _, adopted := range op.GetBelow().GetNames() {
		changes = append(changes, adopted.GetAttr())
	}
	if slices.ContainsFunc(changes, func(a *api.AttrChange) bool { return len(a.GetAcl())+len(a.GetDefaultAcl()) > 0 }) ||
		slices.ContainsFunc(op.GetSnapshot().GetAdd().GetNodes(), hasACL) || hasACL(op.GetSnapshot().GetReplace()) {
		return s.UseFeature(ctx, feature.ACLs)
	}
	for _, a := range changes {
		if a != nil {
			a.Acl, a.DefaultAcl, a.Umasked = nil, nil, 0
		}
	}
	return nil
}

func hasACL(node *api.TreeNode) bool { return tree.Inode{TreeInode: node.GetInode()}.HasACL() }
