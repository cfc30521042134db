package access

import (
	"cmp"
	"os"
	"slices"
	"strconv"
	"strings"

	"millrace/internal/errs"
)

// EveryUID stands for all users of the host in the lists of a LocalPolicy.
const EveryUID = -1

// The names of local users cannot be those of grants, which have no colon.
const (
	localPrefix  = "uid:"
	unknownLocal = localPrefix + "unknown"
)

// LocalPolicy says what the users of this host may do where no grants apply to them. Root
// and the user of this process are administrators. Readers may also load.
type LocalPolicy struct{ Admins, Writers, Readers []int }

// LocalUser is a caller who is known by uid alone. The zero value is a caller from another
// host, who cannot be identified without security, and may do everything.
type LocalUser struct {
	Name    string   // empty on another host
	UID     int      // with a Name; negative if the kernel does not tell
	Level   Level    // at "/"
	Account *Account // nil for an administrator
	// Excluded says that the server is private, and does not serve this caller without a
	// certificate, token or key.
	Excluded bool
}

// LocalName returns the name of a user of this host; a negative uid is not known.
func LocalName(uid int) string {
	if uid < 0 {
		return unknownLocal
	}
	return localPrefix + strconv.Itoa(uid)
}

// IsLocalName reports whether a name is one of LocalName.
func IsLocalName(name string) bool { return strings.HasPrefix(name, localPrefix) }

// User returns the user with a uid.
func (p LocalPolicy) User(uid int) LocalUser {
	in := func(uids []int) bool { return slices.Contains(uids, uid) || slices.Contains(uids, EveryUID) }
	u := LocalUser{Name: LocalName(uid), UID: uid, Level: Load}
	switch {
	case uid == 0, uid == os.Geteuid(), in(p.Admins):
		u.Level = Admin
	case in(p.Writers):
		u.Level = Write
	case !in(p.Readers):
		u.Excluded = true
	}
	return u
}

// Admit returns errs.Permission if the user is excluded.
func (u LocalUser) Admit() error {
	switch {
	case !u.Excluded:
		return nil
	case u.Name == "":
		return errs.Errorf(errs.Permission, "this server is private, and refuses other hosts that have no certificate or token").
			WithHint("docs/security.md says how to let them in")
	default:
		return errs.Errorf(errs.Permission, "this server is private to uid %d, and refuses %s", os.Geteuid(), u.Name).WithHint(remedy(u.Name, Read))
	}
}

// Rights returns what the user may do.
func (u LocalUser) Rights() Rights {
	if u.Excluded {
		return Rights{Name: u.Name}
	}
	return Rights{Name: u.Name, Grants: []Grant{{cmp.Or(u.Level, Admin), "/"}}, Account: u.Account}
}

// remedy says how a name gets a level.
func remedy(name string, l Level) string {
	uid, local := strings.CutPrefix(name, localPrefix)
	list := map[Level]string{Read: "security.read_uids", Load: "security.read_uids", Write: "gateway.write_uids", Admin: "security.admin_uids"}[l]
	switch {
	case !local:
		return "an administrator can allow it: millrace access grant " + name + " " + l.String() + " PATH"
	case name == unknownLocal:
		return "the kernel does not tell which user of this host has connected; -1 in the server's " + list + " allows all of them"
	default:
		return "run this as root or as the server's user, or add " + uid + " to the server's " + list
	}
}
