// Package wire translates between messages of package api and the plain values that
// masters, workers and clients share, so that each is translated in one way.
package wire

import (
	"time"

	"millrace/api"
	"millrace/internal/attr"
)

// FromAttr returns the message of a; nil for nil.
func FromAttr(a *attr.Attr) *api.Attr {
	if a == nil {
		return nil
	}
	m := &api.Attr{Mode: a.Mode, Uid: a.UID, Gid: a.GID, AtimeNs: FromTime(a.ATime), CtimeNs: FromTime(a.CTime), Link: []byte(a.Link)}
	m.Indexed, m.Unset, m.Origin, m.Followed = a.Indexed, uint32(a.Unset), []byte(a.Origin), a.Followed
	m.Acl, m.DefaultAcl, m.KeepsAcls, m.Via = []byte(a.ACL), []byte(a.DefaultACL), a.KeepsACLs, []byte(a.Via)
	m.ReadOnly = a.ReadOnly
	if i := a.Inode; i != nil {
		m.Inode = &api.Inode{
			Number: i.Number, Type: i.Type, Links: i.Links, Device: i.Device, Bytes: i.Bytes,
			Content: i.Content, Version: i.Version, Since: i.Since, Prior: i.Prior, Flocked: i.Flocked, RangeLocked: i.RangeLocked,
			Unset: uint32(i.Unset), Dropped: i.Dropped, ReadOnly: i.ReadOnly, HasXattrs: i.HasXattrs, ObjectTag: []byte(i.ObjectTag),
			Provisional: i.Provisional, Etag: i.ETag, Edited: i.Edited, Unclosed: i.Unclosed, Log: i.Log, Truncation: i.Truncation, Reserved: i.Reserved,
		}
	}
	return m
}

// ToAttr is the reverse of FromAttr.
func ToAttr(m *api.Attr) *attr.Attr {
	if m == nil {
		return nil
	}
	a := &attr.Attr{
		Mode: m.GetMode(), UID: m.GetUid(), GID: m.GetGid(),
		ATime: ToTime(m.GetAtimeNs()), CTime: ToTime(m.GetCtimeNs()), Link: string(m.GetLink()),
		Indexed: m.GetIndexed(), Unset: attr.Unset(m.GetUnset()), Origin: attr.Origin(m.GetOrigin()), Followed: m.GetFollowed(),
		ACL: attr.ACL(m.GetAcl()), DefaultACL: attr.ACL(m.GetDefaultAcl()), KeepsACLs: m.GetKeepsAcls(),
		Via: string(m.GetVia()), ReadOnly: m.GetReadOnly(),
	}
	if i := m.GetInode(); i != nil {
		a.Inode = &attr.Inode{
			Number: i.GetNumber(), Type: i.GetType(), Links: i.GetLinks(), Device: i.GetDevice(), Bytes: i.GetBytes(),
			Content: i.GetContent(), Version: i.GetVersion(), Since: i.GetSince(), Prior: i.GetPrior(),
			Flocked: i.GetFlocked(), RangeLocked: i.GetRangeLocked(), Unset: attr.Unset(i.GetUnset()), Dropped: i.GetDropped(),
			ReadOnly: i.GetReadOnly(), HasXattrs: i.GetHasXattrs(), ObjectTag: string(i.GetObjectTag()), Provisional: i.GetProvisional(),
			ETag: i.GetEtag(), Edited: i.GetEdited(), Unclosed: i.GetUnclosed(), Log: i.GetLog(), Truncation: i.GetTruncation(), Reserved: i.GetReserved(),
		}
	}
	return a
}

// FromTime returns Unix nanoseconds; 0 for the zero time.
func FromTime(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

// ToTime is the reverse of FromTime.
func ToTime(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns)
}

// FromChange returns the message of c.
func FromChange(c attr.Change) *api.AttrChange {
	m := &api.AttrChange{Mode: c.Mode, Uid: c.UID, Gid: c.GID, Acl: fromACL(c.ACL), DefaultAcl: fromACL(c.DefaultACL), Umasked: c.Umasked}
	if c.ATime != nil {
		m.AtimeNs = new(attr.ClampTime(*c.ATime).UnixNano())
	}
	if c.MTime != nil {
		m.MtimeNs = new(attr.ClampTime(*c.MTime).UnixNano())
	}
	for name, value := range c.Xattrs {
		m.Xattrs = append(m.Xattrs, &api.Xattr{Name: []byte(name), Value: value})
	}
	return m
}

// ToChange is the reverse of FromChange.
func ToChange(m *api.AttrChange) attr.Change {
	if m == nil {
		return attr.Change{}
	}
	c := attr.Change{Mode: m.Mode, UID: m.Uid, GID: m.Gid, ACL: toACL(m.GetAcl()), DefaultACL: toACL(m.GetDefaultAcl()), Umasked: m.GetUmasked()}
	if m.AtimeNs != nil {
		c.ATime = new(time.Unix(0, m.GetAtimeNs()))
	}
	if m.MtimeNs != nil {
		c.MTime = new(time.Unix(0, m.GetMtimeNs()))
	}
	if len(m.GetXattrs()) > 0 {
		c.Xattrs = make(map[string][]byte)
	}
	for _, x := range m.GetXattrs() {
		c.Xattrs[string(x.GetName())] = x.GetValue()
	}
	return c
}

func fromACL(l *attr.ACL) []byte {
	if l == nil {
		return nil
	}
	return append([]byte{}, *l...)
}

func toACL(b []byte) *attr.ACL {
	if b == nil {
		return nil
	}
	return new(attr.ACL(b))
}
