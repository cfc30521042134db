package doctor

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"millrace/fuse"
	"millrace/launch"
	"millrace/tier"
)

// checkMounting checks whether this user can mount, and with passthrough. It is skipped if
// all mounts of the host belong to other users.
func (s *section) checkMounting(places []fuse.Place) {
	if len(places) > 0 && !slices.ContainsFunc(places, s.owns) {
		for _, check := range []string{"/dev/fuse", "passthrough"} {
			s.OK(check, "not checked: the mounts of this host are those of other users")
		}
		return
	}
	s.checkFuse()
	s.checkPassthrough()
}

// owns reports whether a mount is this user's, or the user is root.
func (s *section) owns(p fuse.Place) bool { return s.uid == 0 || s.uid == p.UID }

// checkFuse checks whether this user can mount. A failure is only a warning, since hosts of
// masters and workers need no FUSE.
func (s *section) checkFuse() {
	const check = "/dev/fuse"
	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		s.Warn(check, "there is none: this host cannot mount", "load the module fuse; run a container with --device /dev/fuse")
		return
	case err != nil:
		s.Warn(check, err.Error(), "run a container with --device /dev/fuse and --cap-add SYS_ADMIN; else give this user access to it")
		return
	}
	if err := f.Close(); err != nil {
		s.Warn(check, err.Error(), "")
		return
	}
	if s.uid != 0 {
		if _, err := exec.LookPath("fusermount3"); err != nil {
			s.Warn(check, "it opens, but this user is not root and there is no fusermount3", "install fuse3, or mount as root")
			return
		}
	}
	s.OK(check, "it opens")
}

// The first kernel with passthrough of FUSE files.
const passthroughMajor, passthroughMinor = 6, 9

// checkPassthrough checks the kernel and the privileges that FUSE passthrough needs.
// checkCache covers the file system.
func (s *section) checkPassthrough() {
	const check = "passthrough"
	if s.Settings.FUSE.Passthrough == fuse.PassthroughOff {
		s.Warn(check, "fuse.passthrough is off: all reads are copied", "set it to auto, unless there is a reason")
		return
	}
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		s.Warn(check, err.Error(), "")
		return
	}
	release := unix.ByteSliceToString(u.Release[:])
	if major, minor, ok := kernelVersion(release); ok &&
		(major < passthroughMajor || major == passthroughMajor && minor < passthroughMinor) {
		s.Warn(check, fmt.Sprintf("Linux %s has none: all reads are copied", release),
			fmt.Sprintf("run Linux %d.%d or newer for reads at the speed of local files", passthroughMajor, passthroughMinor))
		return
	}
	switch admin, initial, err := sysAdmin(); {
	case err != nil:
		s.Warn(check, err.Error(), "")
	case !admin:
		s.Warn(check, "this user lacks CAP_SYS_ADMIN: this user's mounts copy all reads",
			"mount as root, or give the process CAP_SYS_ADMIN (AmbientCapabilities= of a service, --cap-add SYS_ADMIN of a container)")
	case !initial:
		s.Warn(check, "this is not the initial user namespace: mounts in it copy all reads", "mount in the host's user namespace")
	default:
		s.OK(check, "Linux %s, and this user has CAP_SYS_ADMIN", release)
	}
}

// kernelVersion reads the first two numbers of a release such as 6.9.3-amd64.
func kernelVersion(release string) (major, minor int, ok bool) {
	n, err := fmt.Sscanf(release, "%d.%d", &major, &minor)
	return major, minor, n == 2 && err == nil
}

// sysAdmin reports whether this process has CAP_SYS_ADMIN, and whether that is
// in the initial user namespace.
func sysAdmin() (admin, initial bool, err error) {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return false, false, err
	}
	for line := range strings.Lines(string(status)) {
		if hex, ok := strings.CutPrefix(line, "CapEff:"); ok {
			caps, err := strconv.ParseUint(strings.TrimSpace(hex), 16, 64)
			if err != nil {
				return false, false, fmt.Errorf("read the capabilities of this process: %w", err)
			}
			admin = caps&(1<<unix.CAP_SYS_ADMIN) != 0
		}
	}
	ids, err := os.ReadFile("/proc/self/uid_map")
	return admin, strings.Join(strings.Fields(string(ids)), " ") == "0 0 4294967295", err
}

// checkOpenFiles checks this user's limit of open files; a service may have another. It
// assumes that a mount shares the worker's process, which needs more files.
func (s *section) checkOpenFiles(caches []tier.Config) {
	const check = "open files"
	limit, err := launch.OpenFilesLimit()
	if err != nil {
		s.Problem(check, err.Error(), "")
		return
	}
	wanted := uint64(0)
	for _, c := range caches {
		wanted += uint64(c.OpenFiles)
	}
	kept := launch.FilesOfCaches(limit, true)
	detail := fmt.Sprintf("this user's processes may open %d", limit)
	switch {
	case limit < launch.LeastFiles:
		s.Problem(check, fmt.Sprintf("%s, at least %d are needed", detail, launch.LeastFiles), launch.MoreFiles)
	case len(caches) == 0 && len(s.Settings.Worker.Tiers) > 0: // the worker has the limit of another user
		s.OK(check, "%s", detail)
	case kept/max(uint64(len(caches)), 1) < launch.FewFiles:
		s.Warn(check, detail+": a worker will have to reopen its files for many cache hits", launch.MoreFiles)
	case kept < wanted:
		s.Warn(check, fmt.Sprintf("%s: a worker that shares its process with a mount keeps %d open, not the configured %d", detail, kept, wanted), launch.MoreFiles)
	default:
		s.OK(check, "%s", detail)
	}
}
