package native

import (
	"context"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/nspath"
)

// LinkMarks returns the fields in which a tree keeps the trust of a new link.
func (s *Service) LinkMarks(ctx context.Context, link namespace.Place, target string, origin attr.Origin) (opaque, byTarget bool, _ error) {
	trust, err := s.Namespace.TrustOf(link, target, origin)
	switch {
	case trust != attr.Unverified || err != nil:
		return trust != attr.Trusted, false, err
	case !s.Secure() && len(s.Raft.State().Access.Grantees) == 0: // every writer could make it
		return false, false, nil
	}
	return true, true, nil
}

// markLink replaces the origin of what is made at a path of the namespace by its marks. made may be nil.
func (s *Service) markLink(ctx context.Context, m fsm.Mount, p string, made *api.TreeMake) (err error) {
	if made == nil {
		return nil
	}
	origin := attr.Origin(made.GetOrigin())
	if made.Origin, made.Opaque, made.ByTarget = nil, false, false; len(made.GetTarget()) > 0 {
		below, _ := nspath.Rel(p, string(m.Path))
		made.Opaque, made.ByTarget, err = s.LinkMarks(ctx, namespace.Place{Mount: m, Path: below}, string(made.GetTarget()), origin)
	}
	return err
}

// checkLink refuses a change through a link that only lookups follow.
func (s *survey) checkLink(p, to string, link *attr.Attr) error {
	if link.Trust == attr.Unverified && !s.Namespace.Follows(link.Trust, access.Write, namespace.Place{Mount: s.mount, Path: p}, to) {
		return tree.NotWritableThrough(absolute(s.mount, p))
	}
	return nil
}

// end is name that also follows the links at the end of a path.
func (s *survey) end(ctx context.Context, p string) (string, error) {
	for range tree.MaxFollowed + 1 {
		at, err := s.name(ctx, p, true) // which checks the links in new directories too
		if err != nil {
			return at, err
		}
		f, err := s.stat(ctx, at)
		link := f.Info.Attr
		if err != nil || link == nil || link.Link == "" || link.Trust == attr.Inert {
			return at, err
		}
		to, inside := namespace.LinkTarget(at, link.Link)
		if err := s.checkLink(at, to, link); err != nil || !inside {
			return at, err
		}
		p = to
	}
	return p, errTooManyLinks
}
