// Package access defines grants and accounts, and decides what they authorize.
//
// Invariants:
//   - A grant holds at its path and everywhere below it, by whole names. Nothing denies.
//   - Each level includes those before it.
//   - No grant covers a path that is not absolute and clean, unless it covers all.
//   - Rights.Authorize alone decides who may change the namespace, and Account.Permits what a mode allows.
package access

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"

	"millrace/internal/errs"
	"millrace/internal/nspath"
)

// Everyone is the name whose grants apply to every authenticated user, whether known by a
// certificate, a token, a key, or as a user of the host.
const Everyone = "everyone"

var validName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9._-]{0,127}$`)

// CheckName refuses what cannot be the name of a user or a process.
func CheckName(name string) error {
	if !validName.MatchString(name) {
		return errs.E(errs.Invalid, "", "", fmt.Errorf("name %.130q: want 1 to 128 letters, digits, dots, hyphens and underscores", name))
	}
	return nil
}

// Level is how much somebody may do. The numbers stand in messages and records.
type Level uint8

// The levels.
const (
	Read  Level = 1 // list and read
	Load  Level = 2 // load, free and sync
	Write Level = 3 // change files
	Admin Level = 4 // set rules; at "/", everything
)

func levelNames() []string { return []string{"none", "read", "load", "write", "admin"} }

// ParseLevel reads what String returns.
func ParseLevel(s string) (Level, error) {
	if i := slices.Index(levelNames(), s); i > 0 {
		return Level(i), nil
	}
	return 0, errs.E(errs.Invalid, "", "", fmt.Errorf("%.20q: want read, load, write or admin", s))
}

func (l Level) String() string {
	if l > Admin {
		l = 0
	}
	return levelNames()[l]
}

// Grant is a level at and below a path.
type Grant struct {
	Level Level
	Path  string
}

// Rights are all that somebody may do. The zero value may do nothing.
type Rights struct {
	Name   string
	Grants []Grant
	// Account, if not nil, is limited by file modes as well.
	Account *Account `json:"-"`
	// Scope, if set, is the path that the holder's symbolic links may not leave.
	Scope string `json:"-"`
}

// All returns the rights of somebody who may do everything.
func All(name string) Rights { return Rights{Name: name, Grants: []Grant{{Admin, "/"}}} }

// covers reports whether a grant at dir reaches p. A path that is not clean may lead anywhere,
// so only the root covers it.
func covers(dir, p string) bool {
	return dir == "/" || dir != "" && nspath.Within(p, dir) && path.Clean(p) == p
}

// May reports whether a grant covers a level at a path.
func (r Rights) May(l Level, p string) bool {
	return slices.ContainsFunc(r.Grants, func(g Grant) bool { return g.Level >= l && covers(g.Path, p) })
}

// MaySomewhere reports whether there is a path at which May is true.
func (r Rights) MaySomewhere(l Level) bool {
	return slices.ContainsFunc(r.Grants, func(g Grant) bool { return g.Level >= l })
}

// Sees reports whether a name may be shown: it may be read, or is a directory on the way
// to something that may.
func (r Rights) Sees(p string, isDir bool) bool {
	return r.May(Read, p) || isDir && path.Clean(p) == p && slices.ContainsFunc(r.Grants, func(g Grant) bool { return covers(p, g.Path) })
}

// Check is May with an error, errs.Permission, that says what to do.
func (r Rights) Check(l Level, p string) error {
	if r.May(l, p) {
		return nil
	}
	verb := l.String()
	if l == Admin {
		verb = "administer"
	}
	return errs.E(errs.Permission, "", "", errors.New(r.Name+" may not "+verb+" "+p)).WithHint(remedy(r.Name, l))
}

// ShareOf names whose share of a server's limits a request takes, if its sender has these rights and says
// that it works for user. An ordinary local user has one share, whatever it says.
func (r Rights) ShareOf(user string) string {
	switch {
	case r.Account != nil:
		return r.Account.Name()
	case r.Name == "":
		return fmt.Sprintf("%.200q", user)
	}
	return fmt.Sprintf("%.200q via %s", user, r.Name)
}
