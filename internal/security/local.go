package security

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"millrace/internal/access"
)

// lookUpUsers finds the IDs of Config.LocalUsers, for the roles that have Unix sockets.
func (s *state) lookUpUsers() error {
	if s.role != Worker && s.role != Gateway {
		return nil
	}
	s.users = make(map[int]string)
	for _, entry := range s.cfg.LocalUsers {
		who, name, _ := strings.Cut(entry, "=")
		if who == "*" {
			who = strconv.Itoa(access.EveryUID)
		} else if u, err := user.Lookup(who); err == nil {
			who = u.Uid
		}
		uid, err := strconv.Atoi(who)
		if err != nil {
			return fmt.Errorf("security.local_users: /etc/passwd has no user %q; give the number that `id -u` prints", who)
		}
		s.users[uid] = name
	}
	return nil
}

// LocalName returns the name under which a user of this host is authorized; access.Everyone,
// and false, if the user has no entry.
func (t Transport) LocalName(uid int) (name string, ok bool) {
	if t.s != nil {
		name = cmp.Or(t.s.users[uid], t.s.users[access.EveryUID])
	}
	return cmp.Or(name, access.Everyone), name != ""
}

// CheckLocal refuses, while security is on, a path of this host that does not lead to a
// place below Config.LocalRoots. It does not tell whether anything is there.
func (t Transport) CheckLocal(p string) error {
	if !t.On() {
		return nil
	}
	if filepath.IsAbs(p) && !slices.Contains(strings.Split(p, "/"), "..") {
		place := resolved(p)
		for _, root := range t.s.cfg.LocalRoots {
			if rel, err := filepath.Rel(resolved(root), place); place != "" && err == nil && filepath.IsLocal(rel) {
				return nil
			}
		}
	}
	return refusal(fmt.Errorf("%s is not below security.local_roots", p)).WithHint("add its directory there, on all masters and workers")
}

// resolved returns an absolute path without links, as far as it exists; "" if that cannot
// be found out.
func resolved(p string) string {
	place, err := filepath.EvalSymlinks(p)
	if !errors.Is(err, fs.ErrNotExist) {
		return place
	}
	if dir := resolved(filepath.Dir(filepath.Clean(p))); dir != "" {
		return filepath.Join(dir, filepath.Base(p))
	}
	return ""
}
