package hdfsfs

import (
	"os"
	"os/user"
	"strconv"
	"sync"
)

const (
	nobodyID  = 65534
	maxOwners = 4096 // names that are remembered
)

// owners translates between HDFS's names of users, or of groups, and this host's numbers.
// A number without a name is written in digits, and an unknown name is nobody.
type owners struct {
	// These return their argument if the host does not know it.
	idOf, nameOf func(string) string

	mu  sync.Mutex
	ids map[string]uint32
}

// newUsers takes self, as whom the store acts, for this process's user if it is unknown.
func newUsers(self string) *owners {
	return &owners{
		idOf: func(name string) string {
			if u, err := user.Lookup(name); err == nil {
				return u.Uid
			}
			if name == self {
				return strconv.Itoa(os.Getuid())
			}
			return name
		},
		nameOf: func(id string) string {
			if u, err := user.LookupId(id); err == nil {
				return u.Username
			}
			return id
		},
	}
}

func newGroups() *owners {
	return &owners{
		idOf: func(name string) string {
			if g, err := user.LookupGroup(name); err == nil {
				return g.Gid
			}
			return name
		},
		nameOf: func(id string) string {
			if g, err := user.LookupGroupId(id); err == nil {
				return g.Name
			}
			return id
		},
	}
}

func (o *owners) id(name string) uint32 {
	o.mu.Lock()
	defer o.mu.Unlock()
	if id, ok := o.ids[name]; ok {
		return id
	}
	id, err := strconv.ParseUint(o.idOf(name), 10, 32)
	if err != nil {
		id = nobodyID
	}
	if o.ids == nil || len(o.ids) >= maxOwners {
		o.ids = make(map[string]uint32)
	}
	o.ids[name] = uint32(id)
	return uint32(id)
}

// name returns the name of id. The present one stays if id is nil or stands for it.
func (o *owners) name(id *uint32, present string) string {
	if id == nil || *id == o.id(present) {
		return present
	}
	return o.nameOf(strconv.FormatUint(uint64(*id), 10))
}
