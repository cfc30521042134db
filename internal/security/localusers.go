package security

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/grpc/metadata"

	"millrace/internal/access"
	"millrace/internal/peercred"
)

// userHeader carries "LEVEL NAME" of the user for whom a call is made. It needs no
// signature: it can only take rights away, and its name is believed only from gateways and
// administrators.
const userHeader = "millrace-user-bin"

// scopeHeader carries Config.Scope, which can only take rights away too.
const scopeHeader = "millrace-scope-bin"

// These carry an encoded access.Account: that of the user, and Caller.Maker.
const (
	accountHeader = "millrace-account"
	makerHeader   = "millrace-maker"
)

// excludedLevel is the LEVEL in userHeader of a user who is access.LocalUser.Excluded.
const excludedLevel = math.MaxUint8

// maxUserName is the length of the longest name of a grant.
const maxUserName = 128

// notInNames keeps a forwarded name printable, and apart from ROLE/NAME.
var notInNames = regexp.MustCompile(`[^\w.:-]`)

type userKey struct{}

func (c *Config) userOf(nc net.Conn) access.LocalUser {
	uid, local := peercred.Local(nc)
	if !local {
		return access.LocalUser{Excluded: c.IsPrivate()}
	}
	return c.localUser(nc, uid)
}

func (c *Config) localUser(nc net.Conn, uid int) access.LocalUser {
	u := c.policy().User(uid)
	if u.Level == access.Admin {
		return u
	}
	if u.Account = access.Nobody(); uid != peercred.Unknown {
		u.Account = access.NewAccount(uint32(uid), sync.OnceValue(func() []uint32 { return peercred.Groups(nc, uid) }))
	}
	u.Account.Writer = u.Level == access.Write
	return u
}

// AccountOf returns the account of a gateway's caller without a token or key of the cluster: nil for
// an administrator of this host, and access.Nobody for a caller from another.
func (t Transport) AccountOf(u access.LocalUser) *access.Account {
	if t.s != nil && u.Level == 0 {
		return access.Nobody()
	}
	return u.Account
}

// IgnoresModes is Config.IgnoreModes.
func (t Transport) IgnoresModes() bool { return t.s != nil && t.s.cfg.IgnoreModes }

func (c *Config) policy() access.LocalPolicy {
	p := access.LocalPolicy{Admins: c.AdminUIDs, Writers: append(slices.Clip(c.WriteUIDs), c.SudoUID), Readers: c.ReadUIDs}
	if !c.IsPrivate() {
		p.Readers = []int{access.EveryUID}
	}
	return p
}

// ServesAnyHost reports whether other hosts are served without a certificate or token.
func (t Transport) ServesAnyHost() bool { return t.s == nil || t.s.cfg.ServesAnyHost() }

// ServesAnyHost is Transport.ServesAnyHost.
func (c *Config) ServesAnyHost() bool { return !c.IsPrivate() && c.Mode != Required }

// RanSudo reports whether an account, which may be nil, is Config.SudoUID. That user writes and sets
// rules, but is no administrator: binding a directory would give them root's files without sudo.
func (t Transport) RanSudo(a *access.Account) bool {
	return t.s != nil && a != nil && t.s.cfg.SudoUID != 0 && int(a.UID) == t.s.cfg.SudoUID
}

// checkServer keeps a master, a worker, or a process that would rather use TLS from trusting a plain
// connection to an ordinary user, who can take the loopback port of a member while that is down.
func (s *state) checkServer(nc *net.TCPConn, m *material) error {
	at, _ := nc.RemoteAddr().(*net.TCPAddr)
	if !s.role.isMember() && (m == nil || s.cfg.Mode != Auto) || at == nil || !at.IP.IsLoopback() {
		return nil
	}
	uid := peercred.Listener(at)
	switch {
	case s.cfg.policy().User(uid).Level == access.Admin:
		return nil
	case uid == peercred.Unknown:
		return fmt.Errorf("nobody listens at %v any more, or the kernel does not tell who (-1 in security.admin_uids trusts all users)", at)
	default:
		return fmt.Errorf("uid %d listens at %v: if that is a member of this cluster, add the uid to security.admin_uids", uid, at)
	}
}

// UserOf returns the user of this host who has made a connection that was accepted.
func (t Transport) UserOf(nc net.Conn) access.LocalUser {
	if t.s == nil {
		return access.LocalUser{}
	}
	return t.s.cfg.userOf(nc)
}

// ForUser returns a context whose calls name the user behind a gateway to the masters, for
// the audit log and as the owner of jobs. The gateway has authorized them itself.
func ForUser(ctx context.Context, name string) context.Context {
	return withUser(ctx, access.LocalUser{Name: name})
}

func withUser(ctx context.Context, u access.LocalUser) context.Context {
	return context.WithValue(ctx, userKey{}, u)
}

// addUserHeaders adds to the headers of a call, which may be nil, for whom it is made.
func (t Transport) addUserHeaders(ctx context.Context, headers map[string]string) map[string]string {
	add := func(name, value string) {
		if headers == nil {
			headers = map[string]string{}
		}
		headers[name] = value
	}
	if t.s != nil && t.s.cfg.Scope != "" {
		add(scopeHeader, t.s.cfg.Scope)
	}
	u, named := ctx.Value(userKey{}).(access.LocalUser)
	if u.Excluded {
		u.Level = excludedLevel
	}
	if named {
		add(userHeader, strconv.Itoa(int(u.Level))+" "+u.Name)
	}
	if a := cmp.Or(u.Account, access.AccountIn(ctx)); a != nil {
		add(accountHeader, a.Encode())
	} else if (t.s == nil || t.s.role != Gateway && !t.s.role.isMember()) && os.Geteuid() != 0 {
		add(makerHeader, strconv.Itoa(os.Geteuid())+","+strconv.Itoa(os.Getegid()))
	}
	return headers
}

func accountIn(ctx context.Context, header string) *access.Account {
	return access.DecodeAccount(strings.Join(metadata.ValueFromIncomingContext(ctx, header), " "))
}

// forwarded returns the caller as of the user that a call names.
func forwarded(ctx context.Context, c Caller) Caller {
	c.Account = accountIn(ctx, accountHeader)
	c.Scope = strings.Join(metadata.ValueFromIncomingContext(ctx, scopeHeader), "")
	if c.User.Account = c.User.Account.For(c.Account); c.User.Level == 0 {
		if c.Maker = accountIn(ctx, makerHeader); c.Maker != nil {
			c.Maker.Unchecked = true
		}
	}
	values := metadata.ValueFromIncomingContext(ctx, userHeader)
	if len(values) == 0 {
		return c
	}
	number, name, _ := strings.Cut(values[0], " ")
	name = notInNames.ReplaceAllLiteralString(name[:min(len(name), maxUserName)], "?")
	level, _ := strconv.ParseUint(number, 10, 8) // what is no number lowers nothing
	if level != 0 {                              // a master relays for its own peer, whose uid counts only without an identity
		c.Account = nil
	}
	if c.Identity.Role == Gateway {
		c.For = name
	}
	if c.User.Rights().May(access.Admin, "/") {
		c.User.Name = name
	}
	if level == excludedLevel {
		c.User.Excluded = true
	} else if l := access.Level(level); l != 0 && c.User.Rights().May(l, "/") {
		c.User.Level = l
	}
	return c
}
