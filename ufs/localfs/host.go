package localfs

import (
	"os"
	"path"
	"path/filepath"
	"slices"

	"millrace/internal/mountinfo"
	"millrace/internal/nspath"
)

// host knows the other names that the served directory has on this host, through symbolic links
// and bind mounts, so that a link which uses one of them counts as staying inside.
//
// It reads only links, and none at or below a mount point that is not on the way to the
// directory: the server of a network file system may be down, and the call would hang.
type host struct {
	root   string   // the directory's name, without symbolic links
	names  []string // all such names: root, and those by other mounts
	mounts mountinfo.Table
}

func newHost(dir string) (*host, error) {
	root, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil, err
	}
	mounts, err := mountinfo.Read()
	if err != nil {
		return nil, err
	}
	h := &host{root: root, mounts: mounts}
	h.names = aliases(h.mounts, root)
	return h, nil
}

// below follows names from the directory at, which is above the served one, and
// returns those that are left when they come to it. It is errLeaves if they do
// not.
func (h *host) below(at string, names []string) ([]string, error) {
	for links := 0; !slices.Contains(h.names, at); {
		if len(names) == 0 {
			return nil, errLeaves
		}
		next := path.Join(at, names[0]) // above a directory without links, ".." is a matter of names
		names = names[1:]
		if h.leadsOn(next) {
			at = next
			continue
		}
		if _, mounted := h.mounts.At(next); mounted {
			return nil, errLeaves
		}
		target, err := os.Readlink(next)
		if links++; err != nil || links > maxLinks {
			return nil, errLeaves
		}
		if path.IsAbs(target) {
			at = "/"
		}
		names = slices.Concat(components(target), names)
	}
	return names, nil
}

// leadsOn reports whether the served directory is name, or is below it.
func (h *host) leadsOn(name string) bool {
	return slices.ContainsFunc(h.names, func(served string) bool { return nspath.Within(served, name) })
}

// aliases returns the names without symbolic links that a directory has: dir,
// and one for each other mount that shows the same part of its device.
func aliases(mounts mountinfo.Table, dir string) []string {
	names := []string{dir}
	home, rest := mounts.Covering(dir)
	if home < 0 {
		return names
	}
	onDevice := path.Join(mounts[home].Root, rest)
	for i, m := range mounts {
		rest, ok := nspath.Rel(onDevice, m.Root)
		if !ok || m.Major != mounts[home].Major || m.Minor != mounts[home].Minor {
			continue
		}
		name := path.Join(m.Point, rest)
		if on, _ := mounts.Covering(name); name != dir && on == i {
			names = append(names, name)
		}
	}
	return names
}
