package up

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
	"millrace/launch/internal/localdir"
)

// CheckMountPoint refuses data and cache directories below the mount point. The mount would
// hide them, and a cache that reads through itself would deadlock.
func (p *Plan) CheckMountPoint() error {
	point, err := resolveMountPoint(p.MountPoint)
	if err != nil {
		return err
	}
	dirs := map[string]string{"data directory": p.DataDir}
	if dir := p.memoryDir(p.Dir(RoleWorker)); dir != "" {
		dirs["memory directory"] = dir
	}
	for _, c := range p.Caches {
		dirs["cache directory"] = c.Dir
	}
	for _, what := range slices.Sorted(maps.Keys(dirs)) {
		dir, err := localdir.Resolve(dirs[what])
		if err != nil {
			return err
		}
		if nspath.Within(dir, point) {
			return errs.E(errs.Invalid, "use "+what, dirs[what], fmt.Errorf("it is below the mount point %s, which would hide it", p.MountPoint)).
				WithHint("choose a directory elsewhere, or another mount point")
		}
	}
	return nil
}

// checkOutsideUnderStore refuses a local under-store that contains its own cache or mount point.
func (p *Plan) checkOutsideUnderStore() error {
	dir, local := ufskind.LocalPath(p.URI)
	if !local {
		return nil
	}
	root, err := localdir.Resolve(filepath.Clean("/" + dir))
	if err != nil {
		return err
	}
	inside := append([]string{p.DataDir}, p.dirs(p.Dir(RoleWorker))...)
	for i, dir := range inside {
		if inside[i], err = localdir.Resolve(dir); err != nil {
			return err
		}
	}
	if p.MountPoint != "" {
		point, err := resolveMountPoint(p.MountPoint)
		if err != nil {
			return err
		}
		inside = append(inside, point)
	}
	for _, dir := range inside {
		if nspath.Within(dir, root) {
			return errs.E(errs.Invalid, "use directory", dir, fmt.Errorf("it is inside the under-store %s", p.URI)).
				WithHint("choose another one with --data-dir or --cache, or another mount point")
		}
	}
	return nil
}

// resolveMountPoint is localdir.Resolve, but does not touch what is mounted there, which may be dead.
func resolveMountPoint(point string) (string, error) {
	if _, err := os.Readlink(point); err == nil {
		return localdir.Resolve(point)
	}
	dir, err := localdir.Resolve(filepath.Dir(point))
	return filepath.Join(dir, filepath.Base(point)), err
}
