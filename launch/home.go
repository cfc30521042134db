package launch

import (
	"errors"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"

	"millrace/internal/errs"
)

// HomeDir returns the user's home directory: HOME, or the entry in the user database if a service
// manager or mount(8) has left HOME unset.
func HomeDir() (string, error) {
	if home, err := os.UserHomeDir(); err == nil {
		return home, nil
	}
	u, err := user.LookupId(strconv.Itoa(os.Getuid()))
	if err == nil && u.HomeDir == "" {
		err = errors.New("user " + u.Username + " has no home")
	}
	if err != nil {
		return "", errors.Join(errors.New("HOME is not set"), err)
	}
	return u.HomeDir, nil
}

// expandHome replaces a leading ~ by the user's home.
func expandHome(path string) (string, error) {
	rest, ok := strings.CutPrefix(path, "~/")
	if !ok {
		return path, nil
	}
	home, err := HomeDir()
	if err != nil {
		return "", errs.E(errs.Invalid, "use directory", path, err).
			WithHint("give an absolute path with --data-dir or the key data_dir, or set HOME")
	}
	return filepath.Join(home, rest), nil
}

// Absolute expands a leading ~ and makes a path absolute.
func Absolute(path string) (string, error) {
	path, err := expandHome(path)
	if err != nil {
		return "", err
	}
	return filepath.Abs(path)
}

// dirKey is a directory of the settings, and the section it is in.
type dirKey struct {
	section string
	dir     *string
}

// dirs are the keys in which a leading ~ is the user's home.
func (s *Settings) dirs() []dirKey {
	list := []dirKey{
		{"master", &s.Master.DataDir},
		{"security", &s.Security.Dir},
		{"security", &s.Security.TokenFile},
		{"security", &s.Security.AuditLog},
		{"fuse", &s.FUSE.DataDir},
		{"gateway", &s.Gateway.DataDir},
		{"gateway", &s.Gateway.UnixSocket},
		{"worker", &s.Worker.DataDir},
		{"worker", &s.Worker.UnixSocket},
		{"worker", &s.Worker.MemoryDir},
	}
	for i := range s.Worker.Tiers {
		list = append(list, dirKey{"worker", &s.Worker.Tiers[i].Dir})
	}
	for i := range s.Worker.ExtraDurableDirs {
		list = append(list, dirKey{"worker", &s.Worker.ExtraDurableDirs[i]})
	}
	return list
}

// atHome expands ~ in all directories. Without a home they stay as they are, which is an error
// only for a role that uses them; see NeedDirs.
func (s *Settings) atHome() {
	for _, d := range s.dirs() {
		if dir, err := expandHome(*d.dir); err == nil {
			*d.dir = dir
		}
	}
}

// NeedDirs fails if a directory of that section begins with ~ and the user has no home.
func (s *Settings) NeedDirs(section string) error {
	for _, d := range s.dirs() {
		if d.section != section {
			continue
		}
		if _, err := expandHome(*d.dir); err != nil {
			return err
		}
	}
	return nil
}
