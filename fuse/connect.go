package fuse

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"strconv"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/fuse/internal/kernel"
	"millrace/internal/errs"
)

// prepare makes sure that the mount point can be mounted on, and returns its
// absolute path without symbolic links.
func (m *Mount) prepare(ctx context.Context) (string, error) {
	point, err := canonical(m.point)
	if err != nil {
		return "", err
	}
	cleared, err := clearDead(ctx, point)
	if err != nil {
		return "", err
	}
	if cleared > 0 {
		m.log.LogAttrs(ctx, slog.LevelWarn, "cleared the dead mount of an earlier run", slog.String("mount_point", point))
	}
	info, err := os.Lstat(point)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return "", errs.E(errs.NotFound, "", "", errors.New("the mount point does not exist")).WithHint("mkdir " + point)
	case errors.Is(err, unix.ENOTCONN):
		return "", errs.E(errs.Busy, "", "", errors.New("a dead mount of another file system is here")).WithHint("umount -l " + point)
	case err != nil:
		return "", err
	case !info.IsDir():
		return "", errs.E(errs.NotDir, "", "", errors.New("the mount point is not a directory")).WithHint("choose an empty directory")
	case m.cfg.NonEmpty:
		return point, nil
	}
	names, err := os.ReadDir(point)
	switch {
	case err != nil:
		return "", err
	case len(names) > 0:
		return "", errs.E(errs.NotEmpty, "", "", fmt.Errorf("the mount point holds %s, which the mount would hide", names[0].Name())).
			WithHint("choose an empty directory, or -o nonempty (--mount-opt nonempty of millrace up)")
	}
	return point, nil
}

func (m *Mount) mount(ctx context.Context, raw gofuse.RawFileSystem, fs *fileSystem) (*gofuse.Server, error) {
	t, point := &fs.terms, fs.terms.Point
	if err := checkDevice(m.device); err != nil {
		return nil, err
	}
	root := os.Geteuid() == 0
	options := &gofuse.MountOptions{
		AllowOther:           m.cfg.AllowOther || t.Look.PrivateTo != 0,
		Options:              []string{"default_permissions"},
		Name:                 fsSubtype,
		FsName:               sourceOf(m.cfg.Masters, m.root),
		MaxBackground:        m.cfg.MaxBackground,
		MaxWrite:             kernel.MaxRead,
		MaxReadAhead:         int(m.cfg.ReadAhead),
		IgnoreSecurityLabels: !t.Look.ACLs,
		// Without the second, NFS could export the mount, until the kernel forgets
		// the first name: what it keeps of a file is a node ID.
		ExtraCapabilities: gofuse.CAP_DIRECT_IO_ALLOW_MMAP | gofuse.CAP_NO_EXPORT_SUPPORT | t.Forwarded,
		DirectMountStrict: root,
		DirectMountFlags:  unix.MS_NOSUID | unix.MS_NODEV,
		Logger:            slog.NewLogLogger(kernel.LogHandler(m.log), slog.LevelWarn),
	}
	if t.Look.ACLs {
		options.ExtraCapabilities |= gofuse.CAP_POSIX_ACL | gofuse.CAP_DONT_MASK | gofuse.CAP_SETXATTR_EXT
	}
	switch {
	case t.Look.Writes:
		options.MaxWrite = kernel.MaxWrite
		options.Options = append(options.Options, "max_read="+strconv.Itoa(kernel.MaxRead))
		options.ExtraCapabilities |= gofuse.CAP_ATOMIC_O_TRUNC // or O_TRUNC would look like truncate(2), which commits
	case root:
		options.DirectMountFlags |= unix.MS_RDONLY
	default:
		options.Options = append(options.Options, "ro")
	}
	if m.cfg.NoExec {
		options.DirectMountFlags |= unix.MS_NOEXEC
	}
	if !root {
		if m.cfg.NoExec {
			options.Options = append(options.Options, "noexec")
		}
		if !haveFusermount() {
			return nil, errs.E(errs.Permission, "", "", errors.New("mounting needs root or fusermount3")).
				WithHint("run as root, or install the package fuse3")
		}
	}
	server, err := gofuse.NewServer(raw, point, options)
	if err == nil {
		t.Init, t.Capabilities, t.MaxWrite = *server.KernelSettings(), options.ExtraCapabilities, options.MaxWrite
		return server, nil
	}
	if e := m.mounted(point); isOurs(e) { // it failed behind the mount itself
		err = errors.Join(err, detach(context.WithoutCancel(ctx), point))
	}
	switch {
	case errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES):
		return nil, errs.E(errs.Permission, "", "", err).
			WithHint("mounting needs CAP_SYS_ADMIN; in a container: --cap-add SYS_ADMIN --device /dev/fuse")
	default:
		return nil, err
	}
}

// checkDevice says what to do when this host offers no FUSE.
func checkDevice(device string) error {
	f, err := os.OpenFile(device, os.O_RDWR, 0)
	if err != nil {
		return deviceRefused(device, err)
	}
	return f.Close()
}

func deviceRefused(device string, err error) error {
	if pe, ok := errors.AsType[*os.PathError](err); ok {
		err = pe.Err // the path is named already
	}
	switch {
	case errors.Is(err, os.ErrNotExist), errors.Is(err, unix.ENODEV), errors.Is(err, unix.ENXIO):
		return errs.E(errs.Unsupported, "open", device, err).
			WithHint("load the kernel module (modprobe fuse); in a container: --device /dev/fuse --cap-add SYS_ADMIN")
	case errors.Is(err, os.ErrPermission):
		return errs.E(errs.Permission, "open", device, err).
			WithHint("run as root, or allow the device to this user; in a container: --device /dev/fuse --cap-add SYS_ADMIN")
	default:
		return errs.Wrap(err, "open", device)
	}
}

func haveFusermount() bool {
	for _, name := range []string{"fusermount3", "fusermount"} {
		if _, err := exec.LookPath(name); err == nil {
			return true
		}
	}
	return false
}
