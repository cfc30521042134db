package webhdfs

import (
	"context"
	"os/user"
	"strconv"

	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/peercred"
)

// anonymous is the name of a caller who is not known, and the group of files that have none.
const anonymous = "millrace"

// accounts translates between the numbers of this host's users and groups, which files have, and
// their names, which Hadoop has. A number without a name is written in digits.
type accounts struct{ users, groups *access.Cache[uint32, string] }

func newAccounts() accounts {
	return accounts{
		users: access.NewCache(func(_ context.Context, id uint32) (string, error) {
			if u, err := user.LookupId(digits(id)); err == nil {
				return u.Username, nil
			}
			return digits(id), nil
		}),
		groups: access.NewCache(func(_ context.Context, id uint32) (string, error) {
			if g, err := user.LookupGroupId(digits(id)); err == nil {
				return g.Name, nil
			}
			return digits(id), nil
		}),
	}
}

func digits(id uint32) string { return strconv.FormatUint(uint64(id), 10) }

func (a accounts) user(ctx context.Context, uid uint32) string {
	name, _ := a.users.Get(ctx, uid) // never fails
	return name
}

func (a accounts) group(ctx context.Context, gid uint32) string {
	name, _ := a.groups.Get(ctx, gid) // never fails
	return name
}

// nameOf returns the name of a caller.
func (a accounts) nameOf(ctx context.Context, who *caller) string {
	switch {
	case who.name != "":
		return who.name
	case who.uid != peercred.Unknown:
		return a.user(ctx, uint32(who.uid))
	default:
		return anonymous
	}
}

// idsOf returns the user of this host that a caller is or is named like, and that user's group. They
// are nil if they are not known.
func idsOf(who *caller) (uid, gid *uint32) {
	var u *user.User
	if who.uid != peercred.Unknown {
		uid = new(uint32(who.uid))
		u, _ = user.LookupId(digits(*uid)) // it may have no name
	} else {
		u, _ = user.Lookup(who.name) // likewise
	}
	if u != nil {
		uid, _ = parseID("user", u.Uid)
		gid, _ = parseID("group", u.Gid)
	}
	return uid, gid
}

// userID returns nil for an empty name, and so does groupID.
func userID(name string) (*uint32, error) {
	if u, err := user.Lookup(name); err == nil {
		name = u.Uid
	}
	return parseID("user", name)
}

func groupID(name string) (*uint32, error) {
	if g, err := user.LookupGroup(name); err == nil {
		name = g.Gid
	}
	return parseID("group", name)
}

func parseID(what, text string) (id *uint32, _ error) {
	if n, err := strconv.ParseUint(text, 10, 32); err == nil {
		id = new(uint32(n))
	} else if text != "" {
		return nil, errs.Errorf(errs.Invalid, "the gateway's host has no %s %q", what, text).WithHint("create it there, or give its number")
	}
	return id, nil
}
