package attr

import (
	"cmp"
	"encoding/binary"
	"iter"
	"math"
	"slices"
	"strings"

	"millrace/internal/errs"
)

// ACL is a POSIX access control list, encoded as Linux has it in extended attributes. The empty one
// stands for none. Its methods do not panic on one that Check refuses.
type ACL string

// The extended attributes by which Linux reads and sets ACLs.
const (
	AccessXattr  = "system.posix_acl_access"
	DefaultXattr = "system.posix_acl_default"
)

const (
	aclHeader = "\x02\x00\x00\x00" // the version
	entrySize = 8
	// maxEntries fill a page, which is what FUSE passes on.
	maxEntries = 511
	noID       = math.MaxUint32
)

// The tags of entries, in the order that they have in an ACL.
const (
	tagOwner = 1 << iota
	tagUser
	tagOwningGroup
	tagGroup
	tagMask
	tagOther

	namedTags = tagUser | tagGroup
)

type entry struct{ tag, perm, id uint32 }

func encode(entries ...entry) ACL {
	b := []byte(aclHeader)
	for _, e := range entries {
		b = binary.LittleEndian.AppendUint64(b, uint64(e.id)<<32|uint64(e.perm<<16|e.tag))
	}
	return ACL(b)
}

func (l ACL) entries() iter.Seq[entry] {
	return func(yield func(entry) bool) {
		for i := len(aclHeader); i+entrySize <= len(l); i += entrySize {
			v := binary.LittleEndian.Uint64([]byte(l[i : i+entrySize]))
			if !yield(entry{tag: uint32(uint16(v)), perm: uint32(v) >> 16, id: uint32(v >> 32)}) {
				return
			}
		}
	}
}

// ACLOf returns the ACL that is equivalent to a mode.
func ACLOf(mode uint32) ACL {
	return encode(entry{tagOwner, mode >> 6 & 7, noID}, entry{tagOwningGroup, mode >> 3 & 7, noID}, entry{tagOther, mode & 7, noID})
}

// Named is the entry of a user or a group.
type Named struct{ ID, Perm uint32 }

// ExtendedACL returns one with a mask, which is in the group's bits of a mode. owning is what the file's group gets.
func ExtendedACL(mode, owning uint32, users, groups []Named) ACL {
	all := []entry{{tagOwner, mode >> 6 & 7, noID}, {tagOwningGroup, owning, noID}, {tagMask, mode >> 3 & 7, noID}, {tagOther, mode & 7, noID}}
	for tag, names := range map[uint32][]Named{tagUser: users, tagGroup: groups} {
		for _, n := range names {
			all = append(all, entry{tag, n.Perm, n.ID})
		}
	}
	slices.SortFunc(all, func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.tag, b.tag), cmp.Compare(a.id, b.id), cmp.Compare(a.perm, b.perm))
	})
	return encode(all...)
}

// Check refuses what Linux would.
func (l ACL) Check() error {
	switch size := len(l) - len(aclHeader); {
	case l == "":
		return nil
	case !strings.HasPrefix(string(l), aclHeader) || size%entrySize != 0:
		return errs.Errorf(errs.Invalid, "the ACL is not in the encoding of Linux")
	case size > maxEntries*entrySize:
		return errs.Errorf(errs.Invalid, "an ACL may have up to %d entries", maxEntries)
	}
	var seen, last uint32
	for e := range l.entries() {
		named := e.tag&namedTags != 0
		if tagName(e.tag) == "" || e.perm > 7 || e.tag < last || e.tag == last && !named || named && e.id == noID {
			return errs.Errorf(errs.Invalid, "the ACL has an entry that is invalid, repeated or out of order")
		}
		seen, last = seen|e.tag, e.tag
	}
	if seen|namedTags|tagMask != tagOther<<1-1 || seen&namedTags != 0 && seen&tagMask == 0 {
		return errs.Errorf(errs.Invalid, "an ACL needs entries for owner, group and others, and a mask if it names users or groups")
	}
	return nil
}

// IsExtended reports whether it says more than a mode can. It then has a mask.
func (l ACL) IsExtended() bool { return len(l) > len(aclHeader)+3*entrySize }

// groupClass returns the tag of the entry that the group's bits of a mode stand for.
func (l ACL) groupClass() uint32 {
	if l.IsExtended() {
		return tagMask
	}
	return tagOwningGroup
}

// common returns the permissions that all entries with some tags have.
func (l ACL) common(tags uint32) uint32 {
	perm := uint32(7)
	for e := range l.entries() {
		if e.tag&tags != 0 {
			perm &= e.perm
		}
	}
	return perm
}

// statMode returns the nine bits that stat(2) shows beside it.
func (l ACL) statMode() uint32 {
	return l.common(tagOwner)<<6 | l.common(l.groupClass())<<3 | l.common(tagOther)
}

// safeMode returns the widest nine bits that grant nobody more than it does. A named user may or may
// not be in the file's group.
func (l ACL) safeMode() uint32 {
	other := l.common(tagOther)
	if len(l) > len(aclHeader)+4*entrySize {
		other &= l.common(namedTags | tagMask)
	}
	return l.common(tagOwner)<<6 | l.common(tagOwningGroup|tagUser|tagMask)<<3 | other
}

// with returns it with other permissions in the entry with a tag.
func (l ACL) with(tag, perm uint32) ACL {
	all := slices.Collect(l.entries())
	i := slices.IndexFunc(all, func(e entry) bool { return e.tag == tag })
	if i < 0 {
		return l
	}
	all[i].perm = perm & 7
	return encode(all...)
}

func (l ACL) chmod(mode uint32) ACL {
	return l.with(tagOwner, mode>>6).with(l.groupClass(), mode>>3).with(tagOther, mode)
}

// Limit returns it after a chmod that takes away what a mode lacks.
func (l ACL) Limit(mode uint32) ACL { return l.chmod(l.statMode() & mode) }

// ForOtherGroup returns it for a copy that has another group, which gets no more than others.
func (l ACL) ForOtherGroup() ACL {
	return l.with(tagOwningGroup, l.common(tagOwningGroup|tagGroup|tagOther))
}

// Permits reports whether it gives some permissions to a user who is not the owner.
func (l ACL) Permits(want, uid uint32, inOwningGroup bool, inGroup func(gid uint32) bool) bool {
	mask, member := l.common(tagMask), false
	for e := range l.entries() {
		switch granted := e.perm&mask&want == want; {
		case e.tag&namedTags != 0 && mask == 0: // Linux then goes by the mode alone
		case e.tag == tagUser && e.id == uid:
			return granted
		case e.tag == tagOwningGroup && inOwningGroup, e.tag == tagGroup && inGroup(e.id):
			if member = true; granted {
				return true
			}
		}
	}
	return !member && l.common(tagOther)&want == want
}
