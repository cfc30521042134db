package fuse

import (
	"errors"
	"reflect"
	"slices"
	"strings"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"millrace/fuse/internal/fileattr"
	"millrace/internal/errs"
)

// dataDirXattr is an attribute of the root, so that a command needs nothing but the mount point.
const dataDirXattr = "user.millrace.data_dir"

// Advertise sets what DataDirOf finds. It is called before Run.
func (m *Mount) Advertise(dataDir string) { m.dataDir = dataDir }

type advertising struct {
	gofuse.RawFileSystem

	dataDir string
}

func (a advertising) GetXAttr(cancel <-chan struct{}, in *gofuse.InHeader, name string, dest []byte) (uint32, gofuse.Status) {
	if name == dataDirXattr && a.dataDir != "" {
		return fileattr.CopyOut(dest, a.dataDir)
	}
	return a.RawFileSystem.GetXAttr(cancel, in, name, dest)
}

// DataDirOf asks a mount for the data directory of its process.
func DataDirOf(mountPoint string) (string, error) {
	var dir [unix.PathMax]byte
	switch n, err := unix.Getxattr(mountPoint, dataDirXattr, dir[:]); {
	case errors.Is(err, unix.ENODATA):
		return "", errs.Errorf(errs.Unsupported, "its process is of a version that cannot be upgraded in place").WithHint("unmount and mount it once")
	case errors.Is(err, unix.EACCES):
		return "", errs.E(errs.Permission, "", "", err).WithHint("run this as the user who mounted it")
	case err != nil:
		return "", err
	default:
		return string(dir[:n]), nil
	}
}

// CheckOptions fails if mount options would change a mount that is Ready.
func (m *Mount) CheckOptions(options string) error {
	now := m.cfg
	if now.Write != WriteOff { // mount(8) says rw when nobody said anything
		options = strings.Join(slices.DeleteFunc(strings.Split(options, ","), func(o string) bool { return o == "rw" }), ",")
	}
	if now.Write = WriteOff; m.running.fs.Look.Writes {
		now.Write = WriteOn
	}
	now.AllowOther = now.AllowOther || m.running.fs.Look.PrivateTo != 0 // mount(8) repeats what the kernel shows
	wanted, err := ParseOptions(now, options)
	if err == nil && !reflect.DeepEqual(wanted, now) {
		return errs.Errorf(errs.Invalid, "the options %s differ from those in effect, which a remount keeps", options).WithHint("unmount and mount it to change them")
	}
	return err
}
