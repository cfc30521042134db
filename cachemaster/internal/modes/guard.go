// Package modes applies file modes to the callers that have an access.Account, as the kernel does in a
// mount. It finds the attributes on the way to a name (paths.go, inodes.go), and knows which
// permissions a read (reads.go) or a change (changes.go) needs. edits.go and treeops.go translate requests.
//
// Invariants:
//   - An account gets no ticket for a file that it may not read.
//   - Trees are checked by the inodes or real paths that a request has reached, so a symbolic link
//     that is swapped meanwhile gains nothing.
//   - What an account makes is its own, wherever that matters to its access.
//   - Callers without an account cost no lookup, and neither do objects without attributes.
package modes

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/user"
	"slices"
	"strconv"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"millrace/block"
	"millrace/cachemaster/edit"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// Deps is what a guard is given.
type Deps struct {
	State     func() *fsm.State
	Trees     func(read func(*tree.Tx) error) error
	Namespace *namespace.Namespace
	Editor    *edit.Editor
	// Off is security.ignore_modes.
	Off bool
}

// maxMakers bounds Guard.makers.
const maxMakers = 1 << 16

// Guard is safe for concurrent use.
type Guard struct {
	Deps

	secret []byte   // for the tickets of under-stores without a tree; it lasts as long as the process
	uids   sync.Map // by the names in the option "user"
	roots  *lru.Cache[uint64, knownRoot]
	makers *lru.Cache[string, uint32] // the uids that have lately made directories without an owner
}

// New returns a guard.
func New(d Deps) *Guard {
	roots, _ := lru.New[uint64, knownRoot](maxDirs) // the size is positive
	makers, _ := lru.New[string, uint32](maxMakers)
	return &Guard{Deps: d, secret: []byte(rand.Text()), roots: roots, makers: makers}
}

// Checker decides for one account during one call, and is not safe for concurrent use. A nil one allows
// everything.
type Checker struct {
	g       *Guard
	account *access.Account
	dirs    map[string]place // by the paths that were asked for
	since   time.Time        // when dirs was empty
}

// For returns the checker for the account of a context; nil if there is none.
func (g *Guard) For(ctx context.Context) *Checker {
	a := access.AccountIn(ctx)
	if a == nil || g.Off {
		return nil
	}
	return &Checker{g: g, account: a, dirs: make(map[string]place)}
}

// Record returns the account for the record of a job; empty if there is none.
func (c *Checker) Record() string {
	if c == nil {
		return ""
	}
	return c.account.Encode()
}

// Controls reports whether the account may change a job with this record.
func (c *Checker) Controls(record string) bool {
	return c == nil || c.account.Controls(access.DecodeAccount(record))
}

// Resume returns a context for work that was begun for an encoded account: a job, or an open file.
func Resume(ctx context.Context, record string) context.Context {
	return access.WithAccount(ctx, access.DecodeAccount(record).AsOwner())
}

func keepsModes(m *fsm.Mount) bool {
	return m.Tree() != nil || m.Indexed || ufs.ShowsModes(m.URI, m.Options)
}

// Covers reports whether modes may restrict the files of a mount: its own, or those of the
// directories above it.
func (g *Guard) Covers(m fsm.Mount) bool {
	all := g.State().Mounts
	for i := range all {
		if nspath.Within(string(m.Path), string(all[i].Path)) && keepsModes(&all[i]) {
			return true
		}
	}
	return false
}

// coversTree reports whether modes may restrict anything at or below a path.
func (g *Guard) coversTree(p string) bool {
	return slices.ContainsFunc(namespace.Covering(g.State(), p), func(at namespace.Place) bool { return g.Covers(at.Mount) })
}

// Key returns what signs the tickets of a mount.
func (g *Guard) Key(m fsm.Mount) []byte {
	if t := m.Tree(); t != nil {
		return t.Key
	}
	return (&block.Ticket{Path: strconv.FormatUint(m.ID, 10)}).SignatureBy(g.secret)
}

// seen returns attributes as they count for the account; nil for those without a mode. A server that
// cannot give files away owns all that it writes to a file system, so its files count as every writer's.
func (c *Checker) seen(m fsm.Mount, a *attr.Attr) *attr.Attr {
	if !access.HasMode(a) {
		return nil
	} else if !c.account.Writer || m.Native != nil || !c.g.writesAs(m, a.UID) {
		return a
	}
	own := *a
	own.UID = c.account.UID
	return &own
}

func (g *Guard) writesAs(m fsm.Mount, uid uint32) bool {
	kind, name := ufskind.Of(m.URI), m.Options["user"]
	if !kind.FileSystem || !ufs.Writable(m.Options) || kind.Local && uid == 0 {
		return false
	}
	id, known := g.uids.Load(name)
	if !known {
		id = strconv.Itoa(os.Geteuid())
		if u, err := user.Lookup(name); err == nil {
			id = u.Uid
		}
		g.uids.Store(name, id)
	}
	return id == strconv.FormatUint(uint64(uid), 10)
}

// need refuses an action unless a file gives the account some permissions.
func (c *Checker) need(f file, want access.Perm, action string) error {
	if c.account.Permits(f.attr, want) {
		return nil
	}
	return c.refuse(f, action)
}

func (c *Checker) refuse(f file, action string) error {
	if f.attr == nil {
		return errs.Errorf(errs.Permission, "%s may not %s %s", c.account.Name(), action, f.path)
	}
	has := fmt.Sprintf("mode %04o", f.attr.Mode)
	if f.attr.ACL != "" {
		has = fmt.Sprintf("the ACL %.200s", f.attr.ACL)
	}
	return errs.Errorf(errs.Permission, "%s may not %s %s, which has %s and owner %d:%d",
		c.account.Name(), action, f.path, has, f.attr.UID, f.attr.GID).WithHint("ask its owner or an administrator")
}
