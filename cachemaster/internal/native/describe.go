package native

import (
	"context"
	"strconv"
	"strings"
	"syscall"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/ufs"
)

// infoOf describes an inode that is at a path. What is neither a regular file nor a directory
// is an empty file.
func infoOf(n tree.Inode, p string) ufs.Info {
	info := ufs.Info{Path: p, Type: ufs.File, Size: n.GetSize(), MTime: time.Unix(0, n.GetMtimeNs()), Tag: n.Tag(), Attr: n.Attr()}
	if n.IsDir() {
		info.Type = ufs.Dir
	}
	return info
}

// followed is infoOf as ufs.Info wants it: but for its attributes, a symbolic link is described
// by what it leads to.
func followed(t *tree.Tx, n tree.Inode, p string) ufs.Info {
	info := infoOf(n, p)
	if n.Type() != syscall.S_IFLNK {
		return info
	}
	target, err := t.ResolveToRead(n.GetVolume(), p, true)
	if err != nil {
		return info
	}
	own := info.Attr
	info = infoOf(target, p)
	own.Inode, own.Followed, info.Attr = info.Attr.Inode, true, own // readers hold the target
	return info
}

// pathFor returns a path of an inode at which the rights have a level; else any, and the refusal.
func pathFor(t *tree.Tx, m fsm.Mount, n tree.Inode, r access.Rights, l access.Level) (last string, err error) {
	for last = range t.Paths(n) {
		if err = r.Check(l, absolute(m, last)); err == nil {
			break
		}
	}
	return last, err
}

// shortened returns a path for an inode that is not too long, which directories can be nested to
// make it. Its end is then replaced by the inode's number.
func shortened(m fsm.Mount, n tree.Inode, p string) string {
	room := block.MaxPathLength - len(m.Path) - 1
	if len(p) <= room {
		return p
	}
	number := strconv.FormatUint(n.ID, 10)
	return p[:strings.LastIndexByte(p[:max(room-len(number), 0)], '/')+1] + number
}

// entry describes an inode to a mount.
func (s *Server) entry(ctx context.Context, m fsm.Mount, n tree.Inode, p string, withTicket bool) (*api.Entry, error) {
	p = shortened(m, n, p)
	return s.Entry(ctx, &namespace.File{Path: absolute(m, p), Mount: m, Info: infoOf(n, p)}, withTicket)
}
