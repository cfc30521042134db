package attr

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"millrace/internal/errs"
)

func tagName(tag uint32) string {
	switch tag {
	case tagOwner, tagUser:
		return "user"
	case tagOwningGroup, tagGroup:
		return "group"
	case tagMask:
		return "mask"
	case tagOther:
		return "other"
	}
	return ""
}

func permNames() []string { return []string{"---", "--x", "-w-", "-wx", "r--", "r-x", "rw-", "rwx"} }

// String returns the lines of `getfacl -n`, joined by commas.
func (l ACL) String() string {
	var all []string
	for e := range l.entries() {
		var id string
		if e.tag&namedTags != 0 {
			id = strconv.FormatUint(uint64(e.id), 10)
		}
		all = append(all, tagName(e.tag)+":"+id+":"+permNames()[e.perm&7])
	}
	return strings.Join(all, ",")
}

// ParseACL is the reverse of ACL.String. The entries may have any order.
func ParseACL(text string) (ACL, error) {
	if text == "" {
		return "", nil
	}
	var all []entry
	for field := range strings.SplitSeq(text, ",") {
		e, ok := parseEntry(field)
		if !ok {
			return "", errs.Errorf(errs.Invalid, "%.40q is no entry of an ACL: want one like user:1001:r-x or other::---", field)
		}
		all = append(all, e)
	}
	slices.SortStableFunc(all, func(a, b entry) int { return cmp.Compare(a.tag, b.tag) })
	l := encode(all...)
	return l, l.Check()
}

func parseEntry(text string) (entry, bool) {
	name, rest, _ := strings.Cut(text, ":")
	who, rights, _ := strings.Cut(rest, ":")
	perm := slices.Index(permNames(), rights)
	id, err := strconv.ParseUint(who, 10, 32)
	if who == "" {
		id, err = noID, nil
	}
	for tag := uint32(tagOwner); tag <= tagOther && perm >= 0 && err == nil; tag <<= 1 {
		if tagName(tag) == name && (tag&namedTags != 0) == (who != "") {
			return entry{tag, uint32(perm), uint32(id)}, true
		}
	}
	return entry{}, false
}

// MarshalText implements encoding.TextMarshaler.
func (l ACL) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (l *ACL) UnmarshalText(text []byte) (err error) {
	*l, err = ParseACL(string(text))
	return err
}
