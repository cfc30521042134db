package localfs

import (
	"cmp"

	"golang.org/x/sys/unix"

	"millrace/internal/attr"
	"millrace/ufs"
)

// follow describes what path leads to. Nobody else sees the directories that a link at its end leads through,
// so the permissions are only those that are left after them.
func (s *Store) follow(t *tree, path string, flags int) (info ufs.Info, err error) {
	var via string
	var link attributes
	var way []*attr.Attr
	t.detour = func(dir int) error {
		a, err := statAt(dir, "", flags)
		way = append(way, a.attr())
		return cmp.Or(err, place{dir, "."}.addACLs(way[len(way)-1], false))
	}
	defer func() { t.detour = nil }()
	err = t.at(path, flags, func(dir int, name string) (err error) {
		a, err := statAt(dir, name, flags)
		if err != nil {
			return err
		}
		if a.is(unix.S_IFLNK) {
			target, err := readlink(dir, name)
			if via == "" {
				via, link = target, a
			}
			return cmp.Or[error](err, unix.ELOOP)
		}
		var ok bool
		if info, ok = s.info(path, a); !ok {
			return errNeither
		}
		return place{dir, name}.addACLs(info.Attr, info.Type == ufs.Dir)
	})
	if err != nil {
		return ufs.Info{}, err
	}
	info.Attr.Via, info.Attr.ViaUID, info.Attr.ViaGID = via, link.uid, link.gid
	for _, dir := range way {
		info.Attr.Behind(dir)
	}
	return info, nil
}
