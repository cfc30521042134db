package hdfsfs

import (
	"cmp"
	"context"
	"slices"

	"github.com/colinmarc/hdfs/v2"

	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// aclEntry is an AclEntryProto.
type aclEntry struct {
	kind, scope, rights uint64
	name                string
}

// The kinds and scopes of an aclEntry.
const (
	aclUser, aclGroup, aclMask, aclOther = 0, 1, 2, 3
	scopeAccess, scopeDefault            = 0, 1
)

func hasACL(st *hdfs.FileStatus) bool {
	const flagACL = 0x01
	return st.GetFlags()&flagACL != 0
}

// acl returns the entries of path, which st describes, that are not in its mode. With an
// ACL, the group's bits of the mode are the mask, and the group has an entry.
func (s *Store) acl(ctx context.Context, path string, st *hdfs.FileStatus) ([]aclEntry, error) {
	if !hasACL(st) { // and a NameNode may have ACLs disabled
		return nil, nil
	}
	var status string
	// The answer to createSnapshot is a string in field 1, where this one has its message.
	err := s.nameNode.call(ctx, ufs.OpHead, extras{method: "createSnapshot", as: "getAclStatus"}, func(c *hdfs.Client) (err error) {
		status, err = c.CreateSnapshot(s.path(path), "/") // no snapshot can have that name
		return err
	})
	if err != nil {
		return nil, err
	}
	return parseACL([]byte(status))
}

// addACL completes the attributes of path by its access ACL, with this host's numbers for its names.
// mode has the mask.
func (s *Store) addACL(ctx context.Context, path string, st *hdfs.FileStatus, mode uint32, a *attr.Attr) error {
	entries, err := s.acl(ctx, path, st)
	if kindOfChange(err) == errs.Unsupported { // ACLs were disabled after it was set, and the NameNode still enforces it
		return nil
	} else if err != nil {
		return err
	}
	mask := mode >> 3 & 7
	var users, groups []attr.Named
	owning, extended := mask, false
	for _, e := range entries {
		rights := uint32(e.rights & 7)
		switch {
		case e.scope != scopeAccess:
			continue
		case e.name == "":
			owning = rights
		case e.kind == aclUser && s.users.id(e.name) != unknownID && mask != 0:
			users = append(users, attr.Named{ID: s.users.id(e.name), Perm: rights})
		case e.kind == aclGroup && s.groups.id(e.name) != unknownID && mask != 0:
			groups = append(groups, attr.Named{ID: s.groups.id(e.name), Perm: rights})
		default: // it cannot be told from others; with an empty mask, Linux ignores the names
			mode &^= 7 &^ (rights & mask)
		}
		extended = true
	}
	if a.Mode = mode; extended {
		l := attr.ExtendedACL(mode, owning, users, groups)
		if a.Apply(attr.Change{ACL: &l}); l.Check() != nil {
			a.ACL = ""
		}
	}
	return nil
}

// modeFor returns the mode that a change is to set. Its ACL cannot be set, so that is the safe mode, unless
// the file has these very entries: their mask then stays in effect.
func (s *Store) modeFor(ctx context.Context, path string, c attr.Change) (*uint32, error) {
	if c.Mode == nil || attr.OrNone(c.ACL) == "" {
		return c.Mode, nil
	}
	st, err := s.status(ctx, path, extras{})
	if err != nil || !hasACL(st) {
		return c.Mode, err
	}
	want := attr.Permissions{}.With(c)
	has := &attr.Attr{}
	if err = s.addACL(ctx, path, st, want.StatMode(), has); has.ACL == want.ACL {
		return new(want.StatMode()), err
	}
	return c.Mode, err
}

// parseACL returns the entries of an AclStatusProto.
func parseACL(status []byte) (entries []aclEntry, err error) {
	const fieldEntries = 4
	err = fields(status, func(num int, _ uint64, message []byte) error {
		if num != fieldEntries {
			return nil
		}
		var values [4]uint64
		var name string
		err := fields(message, func(num int, value uint64, text []byte) error {
			if num < len(values) {
				values[num] = value
			} else if num == len(values) {
				name = string(text)
			}
			return nil
		})
		entries = append(entries, aclEntry{kind: values[1], scope: values[2], rights: values[3], name: name})
		return err
	})
	return entries, err
}

// setACL replaces the ACL of a file by entries as acl returns them; none remove it. Only
// the owner has access until the mode is set.
func (s *Store) setACL(ctx context.Context, path string, entries []aclEntry) error {
	const fieldSpec, readWrite = 2, 6
	rest := aclEntry{kind: aclMask}
	if len(entries) == 0 {
		rest.kind = aclGroup
	}
	var spec []byte
	for _, e := range slices.Concat(entries, []aclEntry{{kind: aclUser, rights: readWrite}, rest, {kind: aclOther}}) {
		message := slices.Concat(varintField(1, e.kind), varintField(2, e.scope), varintField(3, e.rights))
		if e.name != "" {
			message = append(message, bytesField(4, []byte(e.name))...)
		}
		spec = append(spec, bytesField(fieldSpec, message)...)
	}
	return s.nameNode.call(ctx, ufs.OpPut, extras{method: methodCarrier, as: "setAcl", fields: spec}, func(c *hdfs.Client) error {
		return carry(c, s.path(path))
	})
}

// firstMode returns the mode of something new at path, whose directory parent describes.
// A default ACL there limits the mode that is asked for, or full if none is.
func (s *Store) firstMode(ctx context.Context, path string, parent *hdfs.FileStatus, mode *uint32, full uint32) (*uint32, error) {
	dir, _ := ufs.Split(path)
	entries, err := s.acl(ctx, dir, parent)
	if err != nil && kindOfChange(err) != errs.Unsupported { // ACLs were disabled after it was set
		return nil, err
	}
	rights := map[uint64]uint32{}
	for _, e := range entries {
		if e.scope == scopeDefault && e.name == "" {
			rights[e.kind] = uint32(e.rights & 7)
		}
	}
	if len(rights) == 0 {
		return mode, nil
	}
	group, masked := rights[aclMask]
	if !masked {
		group = rights[aclGroup]
	}
	allowed := modeBits&^0o777 | rights[aclUser]<<6 | group<<3 | rights[aclOther]
	return new(*cmp.Or(mode, &full) & allowed), nil
}
