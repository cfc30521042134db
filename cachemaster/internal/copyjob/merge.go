package copyjob

import (
	"cmp"

	"millrace/cachemaster/namespace"
	"millrace/internal/attr"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// merge completes a listed name by its record in a manifest, which may be nil.
func merge(n *node, m *record) *node {
	s := n.stored
	if m == nil || s.kind != m.kind && !standsFor(s, m) {
		return n
	}
	n.manifest = m
	n.newer = isNewer(s, m.from)
	switch changed := m.isRegular() && (s.size != m.size || !s.isObject && !sameTime(m.attr.MTime, s.attr.MTime)); {
	case changed:
		n.attr = changedAttr(m, s)
	case s.inode.Number != 0 || s.indexed != nil || s.link != "" && s.link != m.link:
		n.attr, n.group = m.attr.Then(s.attr), cmp.Or(n.group, m.group)
		n.origin = mergedOrigin(s, m)
		if lacksOnlySetID(s, m) {
			n.attr.Mode = m.attr.Mode
		}
	default:
		if n.record, n.recorded = *m, m.isRegular(); !n.recorded {
			n.ticket = nil
		}
		if n.guard = s.guard; s.hasAttr || s.kind == m.kind && !s.isObject {
			n.attr = presentAttr(m, s)
		}
	}
	return n
}

func isNewer(s *stored, m *manifestFile) bool {
	return s.attr.Mode == nil && s.modified.Unix() > m.stored.modified.Unix() && !namespace.IsFileSystem(m.mount)
}

// lacksOnlySetID reports whether a name of an index, which keeps no set-ID bits, is still as it was recorded.
func lacksOnlySetID(s *stored, m *record) bool {
	written := m.from.stored.indexed
	return s.indexed != nil && written != nil && (s.isDir() || s.indexed.ChangedNs <= written.ChangedNs) &&
		cmp.Or(ifOther(s.attr.Mode, masked(m.attr.Mode, ^uint32(setID))), ifOther(s.attr.UID, m.attr.UID), ifOther(s.attr.GID, m.attr.GID)) == nil
}

// standsFor reports whether a listed file is how its under-store shows a record of another type. Write-back stores
// the target of a link as an object, which is a file in a read-only directory after another tool has downloaded it.
func standsFor(s *stored, m *record) bool {
	downloaded := s.isRegular() && !ufs.Writable(m.from.mount.Options) && namespace.IsFileSystem(m.from.mount) && !m.from.kept().Links
	return !s.isDir() && !m.isDir() && (s.followed || (s.isObject || downloaded) && s.size == int64(len(m.link)))
}

// masked returns the bits of a mode that are in mask; nil if the mode is unknown.
func masked(mode *uint32, mask uint32) *uint32 {
	if mode == nil {
		return nil
	}
	return new(*mode & mask)
}

// agreedACL returns the access ACL of a if b has the same, and else none. The mode then stands in for it.
func agreedACL(a, b attr.Change) *attr.ACL {
	if a.ACL == nil || *a.ACL == attr.OrNone(b.ACL) {
		return a.ACL
	}
	return new(attr.ACL)
}

// within narrows a recorded mode to that of its file, which lacks the execute bits after a download.
func within(mode *uint32, has uint32) *uint32 { return masked(mode, has|has&0o444>>2|0o7000) }

// changedAttr returns the attributes of a file that was written after its record.
func changedAttr(m *record, s *stored) attr.Change {
	a := m.attr
	a.ACL = agreedACL(a, s.attr)
	switch a = a.Then(s.attr); {
	case s.attr.Mode == nil:
		a.Mode = masked(a.Mode, 0o777)
	case s.inode.Number == 0 && !m.from.kept().Modes:
		a.Mode = masked(presentAttr(m, s).Mode, 0o777)
	}
	return a
}

// presentAttr returns the attributes of a name in a file system. Those that it has now override its
// record, which adds what the copy could not set there.
func presentAttr(m *record, s *stored) attr.Change {
	a, has := s.attr.Then(m.attr), s.attr.Mode
	if a.Xattrs = m.attr.Xattrs; !m.from.kept().Modes {
		if has != nil {
			a.Mode = within(a.Mode, *has)
		}
		return a
	}
	if has != nil && (*has&0o777 != usableMode(*a.Mode, m.isDir())&0o777 || *has&0o7000&^*a.Mode != 0) {
		a.Mode = has
	}
	if s.attr.ACL != nil {
		a.ACL, a.DefaultACL = s.attr.ACL, s.attr.DefaultACL
	}
	// What the workers could not give away has the owner of the manifest.
	worker := m.from.stored.attr
	privileged := ufskind.Of(m.from.mount.URI).Local && ifOther(new(uint32(0)), worker.UID) == nil
	if ifOther(s.attr.UID, a.UID) != nil && (privileged || ifOther(s.attr.UID, worker.UID) != nil) {
		a.UID, a.Mode = s.attr.UID, has
	}
	if ifOther(s.attr.GID, a.GID) != nil && (privileged || ifOther(s.attr.GID, worker.GID) != nil) {
		a.GID, a.Mode = s.attr.GID, has
	}
	return a
}
