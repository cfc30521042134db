package attr

import (
	"errors"

	"golang.org/x/sys/unix"
)

// ReadACL returns an ACL of a local file, given a call of getxattr(2) for it. It is
// errors.ErrUnsupported if the file system has none.
func ReadACL(get func(buf []byte) (int, error)) (ACL, error) {
	value, err := ReadXattr(get)
	return ACL(value), err
}

// ReadXattr returns what a call of getxattr(2) or listxattr(2) has; nothing if the attribute is missing.
func ReadXattr(get func(buf []byte) (int, error)) ([]byte, error) {
	for {
		size, err := get(nil)
		if err == nil && size > 0 {
			buf := make([]byte, size)
			if size, err = get(buf); err == nil {
				return buf[:size], nil
			}
		}
		if errors.Is(err, unix.ENODATA) {
			return nil, nil
		} else if !errors.Is(err, unix.ERANGE) && !errors.Is(err, unix.EINTR) {
			return nil, err
		}
	}
}
