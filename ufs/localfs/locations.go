package localfs

import (
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Locations names a path by the device and inode of each directory above it, after symbolic links
// are resolved; see ufs.Locations.
func (s *Store) Locations(name string) (all []string) {
	for dir, rest := filepath.Join(s.dir, name), ""; ; dir, rest = filepath.Dir(dir), "/"+filepath.Base(dir)+rest {
		var st unix.Stat_t
		if resolved, err := filepath.EvalSymlinks(dir); err == nil && unix.Stat(resolved, &st) == nil {
			dir, all = resolved, append(all, fmt.Sprintf("/%d:%d%s", st.Dev, st.Ino, rest))
		}
		if dir == "/" {
			return all
		}
	}
}
