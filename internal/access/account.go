package access

import (
	"context"
	"math"
	"slices"
	"strconv"
	"strings"

	"millrace/internal/attr"
	"millrace/internal/errs"
)

// NobodyID is the user and group of callers who cannot be identified. It is not 65534, which
// programs run as, and which stands for all unknown owners of HDFS.
const NobodyID = math.MaxUint32 - 1

// maxGroups bounds those of an account, which travel with each call.
const maxGroups = 1024

// ErrUnreadable is for a file whose entry the leader has given without a ticket.
var ErrUnreadable error = errs.Errorf(errs.Permission, "its mode does not let this user read it").WithHint("ask its owner or an administrator")

// Perm is a set of permissions, as in one octal digit of a mode.
type Perm uint32

// The permissions.
const (
	MaySearch Perm = 1 << iota
	MayWrite
	MayRead
)

// Account is a user to whom file modes apply. Nil stands for a caller to whom they do not: an
// administrator, or the holder of a certificate or token. It is not changed once it is shared.
type Account struct {
	UID uint32
	// Writer says that the user has the level Write.
	Writer bool
	// OwnerOverride ignores the modes of the user's own files, as NFS servers do. It is for what
	// follows an open: a file that was created with mode 0444 is still written.
	OwnerOverride bool
	// Unchecked permits everything. The account only says who owns new files.
	Unchecked bool

	groups func() []uint32
}

// NewAccount returns that of a user. groups returns the primary group first. It is called only when
// it is needed, and then often.
func NewAccount(uid uint32, groups func() []uint32) *Account {
	return &Account{UID: uid, groups: groups}
}

// Nobody returns the account of unknown callers.
func Nobody() *Account { return NewAccount(NobodyID, func() []uint32 { return nil }) }

// Permits reports whether a file's mode, ACL and owner give the account all of some permissions. This alone
// interprets permission bits. A file without a mode permits everything.
func (a *Account) Permits(file *attr.Attr, want Perm) bool {
	if a == nil || a.Unchecked || PermitsAll(file, want) {
		return true
	}
	has := Perm(file.Mode)
	switch {
	case a.Owns(file) && a.OwnerOverride:
		return true
	case a.Owns(file):
		has >>= 6
	case file.ACL != "":
		return file.ACL.Permits(uint32(want), a.UID, file.Has(attr.UnsetGID) && a.InGroup(file.GID), a.InGroup)
	case file.Has(attr.UnsetGID) && a.InGroup(file.GID):
		has >>= 3
	}
	return has&want == want
}

// PermitsAll reports whether Permits is true for every account.
func PermitsAll(file *attr.Attr, want Perm) bool {
	return !HasMode(file) || Perm(file.Mode&(file.Mode>>3)&(file.Mode>>6))&want == want
}

// HasMode is false for an object whose mode and owner nobody has set. Each mount shows its own for it.
func HasMode(file *attr.Attr) bool { return file.Has(attr.UnsetMode) || file.Has(attr.UnsetUID) }

// Owns reports whether the user is a file's owner.
func (a *Account) Owns(file *attr.Attr) bool { return file.Has(attr.UnsetUID) && file.UID == a.UID }

// InGroup reports whether the user is a member of a group.
func (a *Account) InGroup(gid uint32) bool { return gid == a.GID() || slices.Contains(a.groups(), gid) }

// GID returns the primary group.
func (a *Account) GID() uint32 {
	if all := a.groups(); len(all) > 0 {
		return all[0]
	}
	return NobodyID
}

// Controls reports whether a may use or end what owner has begun, such as a job. Both may be nil.
func (a *Account) Controls(owner *Account) bool {
	return a == nil || owner != nil && a.UID == owner.UID
}

// For returns the account of a call that a makes for another. Both may be nil. An ordinary user cannot
// vouch for others, and does not lend them private files.
func (a *Account) For(other *Account) *Account {
	switch {
	case a == nil:
		return other
	case other == nil || other.UID == a.UID:
		return a
	}
	return Nobody()
}

// AsWriter returns the account with Writer set; nil for nil.
func (a *Account) AsWriter() *Account { return a.with(func(b *Account) { b.Writer = true }) }

// AsOwner returns the account with OwnerOverride set; nil for nil.
func (a *Account) AsOwner() *Account { return a.with(func(b *Account) { b.OwnerOverride = true }) }

func (a *Account) with(change func(*Account)) *Account {
	if a == nil {
		return nil
	}
	b := *a
	change(&b)
	return &b
}

// Name is for messages.
func (a *Account) Name() string {
	if a.UID == NobodyID {
		return "an unknown caller"
	}
	return LocalName(int(a.UID))
}

// Encode returns the form for calls and records: "UID,GID,GROUP...", after a "w" for a writer. It is
// empty for nil.
func (a *Account) Encode() string {
	if a == nil {
		return ""
	}
	var b []byte
	if a.Writer {
		b = append(b, 'w')
	}
	b = strconv.AppendUint(b, uint64(a.UID), 10)
	groups := a.groups()
	for _, gid := range groups[:min(len(groups), maxGroups)] {
		b = strconv.AppendUint(append(b, ','), uint64(gid), 10)
	}
	return string(b)
}

// DecodeAccount is the reverse of Encode. Any other text stands for Nobody.
func DecodeAccount(text string) *Account {
	if text == "" {
		return nil
	}
	text, writer := strings.CutPrefix(text, "w")
	var ids []uint32
	for field := range strings.SplitSeq(text, ",") {
		id, err := strconv.ParseUint(field, 10, 32)
		if err != nil || len(ids) > maxGroups {
			return Nobody()
		}
		ids = append(ids, uint32(id))
	}
	return &Account{UID: ids[0], Writer: writer, groups: func() []uint32 { return ids[1:] }}
}

type accountKey struct{}

// WithAccount returns a context whose work is done for an account, which may be nil. Calls to
// masters and writes at workers carry it.
func WithAccount(ctx context.Context, a *Account) context.Context {
	if a == AccountIn(ctx) {
		return ctx
	}
	return context.WithValue(ctx, accountKey{}, a)
}

// AccountIn returns that of WithAccount, or nil.
func AccountIn(ctx context.Context) *Account {
	a, _ := ctx.Value(accountKey{}).(*Account)
	return a
}
