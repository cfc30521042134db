package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"

	"go.etcd.io/bbolt"

	"millrace/internal/access"
	"millrace/internal/errs"
	"millrace/internal/nspath"
)

const (
	tableGrants = "grants" // name -> Grantee
	tableTokens = "tokens" // token ID -> Token
)

// The bounds of Access.
const (
	MaxGrantees = 10_000
	MaxTokens   = 10_000
	// maxGrantBytes bounds the paths of one name, each with grantOverhead: they go into its access
	// token, with those of everyone and a master's certificates.
	maxGrantBytes = 2560
	grantOverhead = 4
)

// Access is who may do what, and by which secrets they are known.
type Access struct {
	Grantees map[string]Grantee `json:"grantees,omitempty"` // by name
	Tokens   map[string]Token   `json:"tokens,omitempty"`   // by ID
}

// Grantee is a name that has grants.
type Grantee struct {
	Name   string  `json:"name"`
	Grants []Grant `json:"grants"` // in byte order of the path
}

// Grant is a level at and below a path.
type Grant struct {
	Level access.Level `json:"level"`
	Path  Path         `json:"path"`
}

// Token is a token, of which only the hash is kept, or a key pair for S3, whose signatures
// cannot be checked without the secret itself.
type Token struct {
	ID            string `json:"id"`
	Name          string `json:"name"`
	Hash          string `json:"hash,omitempty"`
	S3Secret      string `json:"s3_secret,omitempty"`
	Join          string `json:"join,omitempty"` // in place of a name: the role of the hosts that may join by it
	CreatedMillis int64  `json:"created_ms"`
	ExpiresMillis int64  `json:"expires_ms,omitempty"` // 0: never
}

// ExpiredAt reports whether it holds no more at a time in Unix ms.
func (t *Token) ExpiredAt(millis int64) bool {
	return t.ExpiresMillis != 0 && millis >= t.ExpiresMillis
}

// SetGrant replaces the grant that a name has at a path. Level 0 revokes it.
type SetGrant struct {
	Name  string `json:"name"`
	Grant Grant  `json:"grant"`
}

// RevokeToken ends a token or a key pair.
type RevokeToken struct {
	ID string `json:"id"`
}

// Rights returns the grants of this name alone.
func (g Grantee) Rights() access.Rights {
	r := access.Rights{Name: g.Name}
	for _, grant := range g.Grants {
		r.Grants = append(r.Grants, access.Grant{Level: grant.Level, Path: string(grant.Path)})
	}
	return r
}

// RightsOf returns the grants of a name with those of everyone.
func (a *Access) RightsOf(name string) access.Rights {
	grants := a.Grantees[access.Everyone].Grants
	if name != access.Everyone {
		grants = slices.Concat(a.Grantees[name].Grants, grants)
	}
	return Grantee{Name: name, Grants: grants}.Rights()
}

// WritersMayWrite reports whether all who may write one path may write another.
func (a *Access) WritersMayWrite(one, other string) bool {
	return !a.lacks(access.Write, other, func(g Grant) bool { return g.Level >= access.Write && nspath.Within(one, string(g.Path)) })
}

// LeavesGrant implements tree.Grants. Grants below from count too.
func (s *State) LeavesGrant(l access.Level, mount uint64, from, to string) bool {
	m, _ := s.MountByID(mount)
	from = path.Join("/", string(m.Path), from)
	return s.Access.lacks(l, path.Join("/", string(m.Path), to), func(g Grant) bool {
		return nspath.Within(from, string(g.Path)) || nspath.Within(string(g.Path), from)
	})
}

// lacks reports whether the holder of a grant that counts lacks its level, up to l, at a path.
func (a *Access) lacks(l access.Level, p string, counts func(Grant) bool) bool {
	for name, grantee := range a.Grantees {
		for _, g := range grantee.Grants {
			if counts(g) && !a.RightsOf(name).May(min(l, g.Level), p) {
				return true
			}
		}
	}
	return false
}

// accessTable has the grants and the tokens.
type accessTable struct{}

func (accessTable) changes(c *Command) []change {
	return slices.Concat(on(c.SetGrant, setGrant), on(c.CreateToken, createToken), on(c.RevokeToken, revokeToken))
}

func (accessTable) load(tx *bbolt.Tx, s *State) error {
	return errors.Join(
		loadShared(tx, tableGrants, &s.Access.Grantees, func(g Grantee) string { return g.Name }),
		loadShared(tx, tableTokens, &s.Access.Tokens, func(t Token) string { return t.ID }),
	)
}

func setGrant(s *State, w writer, _ uint64, c *SetGrant) Result {
	old, known := s.Access.Grantees[c.Name]
	grants := slices.DeleteFunc(slices.Clone(old.Grants), func(g Grant) bool { return g.Path == c.Grant.Path })
	if c.Grant.Level > 0 {
		grants = append(grants, c.Grant)
	} else if len(grants) == len(old.Grants) {
		return Result{Err: errs.E(errs.NotFound, "", "", fmt.Errorf("%s has no grant at exactly %s", c.Name, c.Grant.Path)).WithHint("`millrace access ls` lists them")}
	}
	size := 0
	for _, g := range grants {
		size += len(g.Path) + grantOverhead
	}
	switch {
	case size > maxGrantBytes:
		return Result{Err: errs.E(errs.NoSpace, "", "", fmt.Errorf("the paths of one name may have %d bytes together", maxGrantBytes)).WithHint("grant a directory above them")}
	case !known && len(s.Access.Grantees) >= MaxGrantees:
		return Result{Err: errs.E(errs.NoSpace, "", "", fmt.Errorf("%d names have grants, which is the bound", MaxGrantees))}
	case len(grants) == 0:
		removeShared(w, tableGrants, &s.Access.Grantees, c.Name)
	default:
		slices.SortFunc(grants, func(a, b Grant) int { return cmp.Compare(a.Path, b.Path) })
		putShared(w, tableGrants, &s.Access.Grantees, c.Name, Grantee{Name: c.Name, Grants: grants})
	}
	return Result{}
}

// createToken enters a token, and forgets those that have expired. Its ID follows from its
// secret, so that one which is there already is the same.
func createToken(s *State, w writer, _ uint64, t *Token) Result {
	if _, again := s.Access.Tokens[t.ID]; again {
		return Result{}
	}
	expired := slices.DeleteFunc(slices.Sorted(maps.Keys(s.Access.Tokens)), func(id string) bool {
		old := s.Access.Tokens[id]
		return !old.ExpiredAt(t.CreatedMillis)
	})
	if len(s.Access.Tokens)-len(expired) >= MaxTokens {
		return Result{Err: errs.E(errs.NoSpace, "", "", fmt.Errorf("there are %d tokens, which is the bound", MaxTokens))}
	}
	removeShared(w, tableTokens, &s.Access.Tokens, expired...)
	putShared(w, tableTokens, &s.Access.Tokens, t.ID, *t)
	return Result{}
}

func revokeToken(s *State, w writer, _ uint64, c *RevokeToken) Result {
	if _, ok := s.Access.Tokens[c.ID]; !ok {
		return Result{Err: errs.E(errs.NotFound, "", "", errors.New("no token has this ID")).WithHint("`millrace tokens ls` lists them")}
	}
	removeShared(w, tableTokens, &s.Access.Tokens, c.ID)
	return Result{}
}
