package fuse

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"millrace/fuse/internal/fileattr"
	"millrace/internal/bounds"
	"millrace/internal/size"
)

// Config is the section [fuse]: what a mount looks like.
type Config struct {
	// Write is auto, on (-o rw) or off (-o ro). With auto, the mount can be
	// written if it shows a writable under-store when it is made.
	// With on, also under-stores that get write=through later can be written.
	// With off, or with NoOpen, the mount is read-only.
	Write string `toml:"write"`
	// Locks is cluster or local. With cluster, the locks of flock(2) and fcntl(2)
	// on writable paths hold across hosts, and need the masters.
	// With local they hold within this mount.
	Locks string `toml:"locks"`
	// Hard has calls wait for as long as masters or workers are unreachable, instead of
	// failing with EIO after a timeout. Programs that wait can be killed.
	Hard bool `toml:"hard"`
	// AllowOther lets users other than the one who mounts enter the mount.
	// Without root it needs user_allow_other in /etc/fuse.conf.
	AllowOther bool `toml:"allow_other"`
	// UID is the owner of all files and directories. -1: the user who mounts; for
	// `sudo millrace up`, the one who ran sudo.
	UID int64 `toml:"uid"`
	// GID is the group of all files and directories. -1: that user's group.
	GID int64 `toml:"gid"`
	// Umask is cleared from the modes 0444 of files and 0555 of directories,
	// or 0666 and 0777 where they can be written; octal. It does not apply where
	// FileMode or DirMode is set, or where a writable under-store keeps modes.
	Umask string `toml:"umask"`
	// FileMode is the mode of all files, octal. With 0555 programs in the
	// mount can be started, with 0644 copies of files can be changed. Empty:
	// 0444 without the umask.
	FileMode string `toml:"file_mode"`
	// DirMode is the mode of all directories, octal. With 0755 the owner of a
	// copied tree can delete it. Empty: 0555 without the umask.
	DirMode string `toml:"dir_mode"`
	// NoACL turns POSIX ACLs off, as FileMode and DirMode do. A file that has
	// one then shows a mode that grants nobody more. This saves one request of
	// the kernel for each file that is used by another user than its owner.
	NoACL bool `toml:"noacl"`
	// NoExec keeps programs in the mount from being started, whatever their
	// modes say.
	NoExec bool `toml:"noexec"`
	// ListXattrs shows the extended attributes user.millrace.* to programs
	// that list them. cp -a and backups then copy them. They can be read by
	// name in any case.
	ListXattrs bool `toml:"list_xattrs"`
	// NonEmpty allows a mount point that holds files. The mount hides them.
	NonEmpty bool `toml:"nonempty"`
	// Passthrough is auto or off. With auto, the kernel itself reads files
	// that are wholly cached on this host. That needs Linux 6.9,
	// CAP_SYS_ADMIN, and a cache directory that is not on a stacked file
	// system such as overlayfs. Otherwise reads are copied.
	Passthrough string `toml:"passthrough"`
	// NoOpen lets the kernel open and close files without asking, so that a
	// small file costs a name and a read. It switches passthrough off. A
	// program that has a file open while it is replaced gets ESTALE for what
	// the kernel has not read of it yet.
	NoOpen bool `toml:"no_open"`
	// ReadAhead is how far the kernel reads ahead of a sequential reader, and
	// around a page that a program touches in a mapped file. More makes
	// sequential reads faster and mapped files costlier. Without root the
	// kernel's own bound of 128 KiB holds.
	ReadAhead size.Bytes `toml:"read_ahead"`
	// MaxBackground is how many read-ahead requests the kernel may have under
	// way, for all readers together: 1 to 65535.
	MaxBackground int `toml:"max_background"`
	// EntryCache is the memory for what the masters answered about names,
	// including that they do not exist: 1MiB to 64GiB. While an answer is
	// fresh, a name that the kernel forgot is found without a master. A name
	// takes about 300 bytes.
	EntryCache size.Bytes `toml:"entry_cache"`
	// ListedNodes is how many names the kernel may hold before listings give
	// it no more: 1024 or more. Further names are handed over when they are
	// used. Each takes about 250 bytes here and some 1500 in the kernel.
	ListedNodes int `toml:"listed_nodes"`
	// UnmountTimeout is how long the end of a mount waits for programs that
	// have files open. Then they are cut off.
	UnmountTimeout size.Duration `toml:"unmount_timeout"`

	// Masters are the gRPC addresses of the masters. They are written into
	// the mount table, so that other programs on the host find the cluster
	// that a path belongs to.
	Masters []string `toml:"-"`
	// SudoUID and SudoGID are the user who has run sudo, if the mount is for that user; else 0.
	SudoUID, SudoGID uint32 `toml:"-"`
}

// What Config.Passthrough may be.
const (
	PassthroughAuto = "auto"
	PassthroughOff  = "off"
)

// What Config.Write may be. Empty is WriteAuto.
const (
	WriteAuto = "auto"
	WriteOn   = "on"
	WriteOff  = "off"
)

// What Config.Locks may be. Empty is LocksCluster.
const (
	LocksCluster = "cluster"
	LocksLocal   = "local"
)

// DefaultConfig returns the defaults.
func DefaultConfig() Config {
	return Config{
		Write:          WriteAuto,
		Locks:          LocksCluster,
		UID:            -1,
		GID:            -1,
		Umask:          "0022",
		Passthrough:    PassthroughAuto,
		ReadAhead:      768 * size.KiB, // more makes each page fault fetch more; less slows reads from other hosts
		MaxBackground:  64,
		EntryCache:     64 * size.MiB,
		ListedNodes:    1 << 20,
		UnmountTimeout: size.Duration(5 * time.Second),
	}
}

// Validate checks the ranges of all fields.
func (c *Config) Validate() error {
	list := []error{c.validateWrite()}
	bad := func(field string, v any, want string) {
		list = append(list, fmt.Errorf("fuse.%s: %v: want %s", field, v, want))
	}
	if c.UID < -1 || c.UID > maxID {
		bad("uid", c.UID, "a user number, or -1")
	}
	if c.GID < -1 || c.GID > maxID {
		bad("gid", c.GID, "a group number, or -1")
	}
	for _, m := range [][2]string{{"umask", c.Umask}, {"file_mode", cmp.Or(c.FileMode, "0")}, {"dir_mode", cmp.Or(c.DirMode, "0")}} {
		if _, err := parseMode(m[1]); err != nil {
			bad(m[0], strconv.Quote(m[1]), wantMode)
		}
	}
	if c.Passthrough != PassthroughAuto && c.Passthrough != PassthroughOff {
		bad("passthrough", c.Passthrough, "auto or off")
	}
	if c.Locks != "" && c.Locks != LocksCluster && c.Locks != LocksLocal {
		bad("locks", c.Locks, "cluster or local")
	}
	list = append(list,
		bounds.Between("fuse.read_ahead", c.ReadAhead, 4*size.KiB, size.GiB),
		bounds.Between("fuse.max_background", c.MaxBackground, 1, 1<<16-1),
		bounds.Between("fuse.entry_cache", c.EntryCache, size.MiB, 64*size.GiB),
		bounds.AtLeast("fuse.listed_nodes", c.ListedNodes, 1024),
		bounds.AtLeast("fuse.unmount_timeout", c.UnmountTimeout, 0),
	)
	return errors.Join(list...)
}

func (c *Config) validateWrite() error {
	switch c.Write {
	case "", WriteAuto, WriteOn, WriteOff:
		return nil
	default:
		return fmt.Errorf("fuse.write: %s: want auto, on or off", c.Write)
	}
}

const maxID = 1<<32 - 2 // 2^32-1 means "no such user" to the kernel

const wantMode = "an octal number up to 0777"

// parseMode reads the permission bits of a mode or a mask.
func parseMode(s string) (uint32, error) {
	v, err := strconv.ParseUint(strings.TrimPrefix(s, "0o"), 8, 32)
	if err != nil || v > 0o777 {
		return 0, fmt.Errorf("%q is not %s", s, wantMode)
	}
	return uint32(v), nil
}

// ParseOptions applies mount options, as they stand behind `mount -o`
// (separated by commas), to the configuration and returns the result. Options
// that this release does not know are errors that name them.
func ParseOptions(c Config, options string) (Config, error) {
	var list []error
	for option := range strings.SplitSeq(options, ",") {
		if option = strings.TrimSpace(option); option == "" {
			continue
		}
		if err := c.apply(option); err != nil {
			list = append(list, err)
		}
	}
	if c.NoOpen && c.Write == WriteOn {
		list = append(list, errors.New("mount option rw: a mount with no_open is read-only; leave one of them out"))
	}
	return c, errors.Join(list...)
}

func (c *Config) apply(option string) error {
	name, value, hasValue := strings.Cut(option, "=")
	switch name {
	case "acl", "noacl", "hard", "soft", "allow_other", "exec", "noexec", "nonempty", "no_open", "list_xattrs", "ro", "rw", "default_permissions":
		if hasValue {
			return fmt.Errorf("mount option %s takes no value", name)
		}
		c.setFlag(name)
		return nil
	case "uid", "gid", "umask", "file_mode", "dir_mode", "passthrough", "read_ahead", "locks":
		if value == "" {
			return fmt.Errorf("mount option %s needs a value", name)
		}
	default:
		return fmt.Errorf("mount option %s is not supported", name)
	}
	return c.set(name, value)
}

// setFlag applies an option that has no value.
func (c *Config) setFlag(name string) {
	switch name {
	case "ro":
		c.Write = WriteOff
	case "rw":
		c.Write = WriteOn
	case "allow_other":
		c.AllowOther = true
	case "exec", "noexec":
		c.NoExec = name == "noexec"
	case "acl", "noacl":
		c.NoACL = name == "noacl"
	case "hard", "soft":
		c.Hard = name == "hard"
	case "list_xattrs":
		c.ListXattrs = true
	case "nonempty":
		c.NonEmpty = true
	case "no_open":
		c.NoOpen = true
	}
}

// set applies an option that has a value.
func (c *Config) set(name, value string) error {
	switch name {
	case "uid", "gid":
		id, err := strconv.ParseInt(value, 10, 64)
		if err != nil || id < 0 || id > maxID {
			return fmt.Errorf("mount option %s=%s: want a number from 0 to %d", name, value, int64(maxID))
		}
		if name == "uid" {
			c.UID = id
		} else {
			c.GID = id
		}
	case "read_ahead":
		if err := c.ReadAhead.Set(value); err != nil {
			return fmt.Errorf("mount option read_ahead: %w", err)
		}
	case "passthrough":
		if value != PassthroughAuto && value != PassthroughOff {
			return fmt.Errorf("mount option passthrough=%s: want auto or off", value)
		}
		c.Passthrough = value
	case "locks":
		if value != LocksCluster && value != LocksLocal {
			return fmt.Errorf("mount option locks=%s: want cluster or local", value)
		}
		c.Locks = value
	case "umask", "file_mode", "dir_mode":
		return c.setMode(name, value)
	}
	return nil
}

func (c *Config) setMode(name, value string) error {
	if _, err := parseMode(value); err != nil {
		return fmt.Errorf("mount option %s: %w", name, err)
	}
	switch name {
	case "umask":
		c.Umask = value
	case "file_mode":
		c.FileMode = value
	case "dir_mode":
		c.DirMode = value
	}
	return nil
}

func (c *Config) look() (fileattr.Look, error) {
	umask, err := parseMode(c.Umask)
	if err != nil {
		return fileattr.Look{}, err
	}
	files, dirs := 0o444&^umask, 0o555&^umask
	if c.FileMode != "" {
		if files, err = parseMode(c.FileMode); err != nil {
			return fileattr.Look{}, err
		}
	}
	if c.DirMode != "" {
		if dirs, err = parseMode(c.DirMode); err != nil {
			return fileattr.Look{}, err
		}
	}
	l := fileattr.Look{
		UID: uint32(os.Geteuid()), GID: uint32(os.Getegid()),
		FileMode: fileattr.TypeFile | files, DirMode: fileattr.TypeDir | dirs, WriteBits: 0o222 &^ umask,
		UIDSet: c.UID >= 0, GIDSet: c.GID >= 0, FileModeSet: c.FileMode != "", DirModeSet: c.DirMode != "",
	}
	if c.SudoUID != 0 && os.Geteuid() == 0 {
		l.UID, l.GID = c.SudoUID, c.SudoGID
		if !c.AllowOther {
			l.PrivateTo = c.SudoUID
		}
	}
	l.Sole = l.UID != 0 && !c.AllowOther
	if c.UID >= 0 {
		l.UID = uint32(c.UID)
	}
	if c.GID >= 0 {
		l.GID = uint32(c.GID)
	}
	return l, nil
}
