package hdfsfs

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"strings"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
)

const (
	// unknownID stands for the names that this host lacks. It is not nobody's 65534, as which programs run.
	unknownID = 65533

	maxOwners     = 1 << 16     // names that are remembered
	unknownLife   = time.Minute // after which a name that was not found is looked up again
	getentTimeout = 5 * time.Second
)

// owners translates between HDFS's names of users, or of groups, and this host's numbers.
// A number without a name is written in digits.
type owners struct {
	// These return their argument if the host does not know it.
	idOf, nameOf func(string) string

	known *lru.Cache[ownerKey, ownerAnswer]
}

type ownerKey struct {
	text   string
	isName bool
}

type ownerAnswer struct {
	text string
	at   time.Time
}

// The fields of a line of getent.
const fieldName, fieldID = 0, 2

// getent returns a field of an account in the host's directory service; empty if there is none. Without cgo,
// package user knows only /etc/passwd and /etc/group, and Hadoop's users are usually in LDAP.
func getent(database, key string, field int) string {
	ctx, cancel := context.WithTimeout(context.Background(), getentTimeout)
	defer cancel()
	out, _ := exec.CommandContext(ctx, "getent", "--", database, key).Output() //nolint:gosec // the key is no option. An image may lack the program
	if fields := strings.Split(string(out), ":"); len(fields) > fieldID {
		return fields[field]
	}
	return ""
}

// newUsers takes self, as whom the store acts, for this process's user if it is unknown.
func newUsers(self string) *owners {
	known, _ := lru.New[ownerKey, ownerAnswer](maxOwners) // the size is positive
	return &owners{
		known: known,
		idOf: func(name string) string {
			if u, err := user.Lookup(name); err == nil {
				return u.Uid
			}
			if name == self {
				return cmp.Or(getent("passwd", name, fieldID), strconv.Itoa(os.Getuid()))
			}
			return cmp.Or(getent("passwd", name, fieldID), name)
		},
		nameOf: func(id string) string {
			if u, err := user.LookupId(id); err == nil {
				return u.Username
			}
			return cmp.Or(getent("passwd", id, fieldName), id)
		},
	}
}

func newGroups() *owners {
	known, _ := lru.New[ownerKey, ownerAnswer](maxOwners) // the size is positive
	return &owners{
		known: known,
		idOf: func(name string) string {
			if g, err := user.LookupGroup(name); err == nil {
				return g.Gid
			}
			return cmp.Or(getent("group", name, fieldID), name)
		},
		nameOf: func(id string) string {
			if g, err := user.LookupGroupId(id); err == nil {
				return g.Name
			}
			return cmp.Or(getent("group", id, fieldName), id)
		},
	}
}

func (o *owners) id(name string) uint32 {
	id, err := strconv.ParseUint(o.remembered(name, true, o.idOf), 10, 32)
	if err != nil {
		return unknownID
	}
	return uint32(id)
}

// name returns the name of id. The present one stays if id is nil or stands for it.
func (o *owners) name(id *uint32, present string) string {
	if id == nil || *id == o.id(present) {
		return present
	}
	return o.remembered(strconv.FormatUint(uint64(*id), 10), false, o.nameOf)
}

// remembered returns what convert makes of a name or number. It keeps nobody else waiting.
func (o *owners) remembered(key string, isName bool, convert func(string) string) string {
	k := ownerKey{key, isName}
	if last, ok := o.known.Get(k); ok && (last.text != key || time.Since(last.at) < unknownLife) {
		return last.text
	}
	text := convert(key)
	o.known.Add(k, ownerAnswer{text, time.Now()})
	return text
}
