package attr

import (
	"time"
)

// FlatChange is a Change for encoding/gob, which would turn a pointer to zero and an empty value into nil.
// Each slice has one element or none.
type FlatChange struct {
	Mode, UID, GID  []uint32
	ATime, MTime    []time.Time
	ACL, DefaultACL []ACL
	Umasked         uint32
	Xattrs          map[string][]string
	Origin          Origin
}

// Flatten returns the flat form of c.
func Flatten(c Change) FlatChange {
	f := FlatChange{
		sliceOf(c.Mode), sliceOf(c.UID), sliceOf(c.GID), sliceOf(c.ATime), sliceOf(c.MTime), sliceOf(c.ACL), sliceOf(c.DefaultACL),
		c.Umasked,
		map[string][]string{},
		c.Origin,
	}
	for name, value := range c.Xattrs {
		if f.Xattrs[name] = nil; value != nil {
			f.Xattrs[name] = []string{string(value)}
		}
	}
	return f
}

// Change is the reverse of Flatten.
func (f FlatChange) Change() Change {
	c := Change{
		firstOf(f.Mode), firstOf(f.UID), firstOf(f.GID), firstOf(f.ATime), firstOf(f.MTime), firstOf(f.ACL), firstOf(f.DefaultACL),
		f.Umasked, nil, f.Origin,
	}
	if len(f.Xattrs) > 0 {
		c.Xattrs = make(map[string][]byte)
	}
	for name, value := range f.Xattrs {
		if c.Xattrs[name] = nil; len(value) > 0 {
			c.Xattrs[name] = []byte(value[0])
		}
	}
	return c
}

func sliceOf[T any](p *T) []T {
	if p == nil {
		return nil
	}
	return []T{*p}
}

func firstOf[T any](s []T) *T {
	if len(s) == 0 {
		return nil
	}
	return &s[0]
}
