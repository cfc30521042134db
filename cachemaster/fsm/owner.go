package fsm

import (
	"strings"

	"millrace/internal/access"
)

// Owner is who submitted a job: ROLE/NAME for a caller with a certificate or a token, as in
// the audit log, and any name without a slash for other callers. It is empty if not known.
type Owner string

// Grantee returns the name whose grants say what the owner may load. ok is false for an
// owner that needs no grant.
func (o Owner) Grantee() (name string, ok bool) {
	role, name, ok := strings.Cut(string(o), "/")
	return name, ok && role != "admin" && role != "master"
}

// Rights returns what the owner may do now. Without security that is everything.
func (o Owner) Rights(st *State, secure bool) access.Rights {
	if name, ok := o.Grantee(); ok && secure {
		return st.Access.RightsOf(name)
	}
	return access.All(string(o))
}

// overShare reports whether an owner that has own of the total entries in a table must
// leave the rest to others. The last tenth of the bound is for owners with less than a
// hundredth of it, and for those that need no grant.
func (o Owner) overShare(own, total, bound int) bool {
	_, user := o.Grantee()
	return user && total >= bound-bound/10 && own >= bound/100
}
