package copyjob

import (
	"fmt"

	"millrace/internal/access"
	"millrace/internal/attr"
	"millrace/internal/errs"
)

// credibleOrigin returns the origin of a manifest's link. It is unknown if somebody who could not have
// made the link may have written the manifest.
func (s side) credibleOrigin(m *manifestFile, r *record) attr.Origin {
	switch {
	case r.link == "":
		return ""
	case r.origin == attr.InertOrigin, r.origin != "" && !m.nested && s.State().Access.WritersMayWrite(m.path(), string(r.origin)):
		return r.origin
	}
	return attr.UnknownOrigin
}

// mergedOrigin returns the origin of a link that both a tree or an index and a manifest have.
func mergedOrigin(s *stored, m *record) attr.Origin {
	madeAgain := m.origin == attr.InertOrigin && s.origin != attr.UnknownOrigin
	if s.link == m.link && s.origin != attr.InertOrigin && !madeAgain {
		return m.origin
	}
	return s.origin
}

// mayLink refuses a link that may lead out of the grants of the job's owner.
func (c *Copy) mayLink(r *record) error {
	if r.link == "" {
		return nil
	}
	return c.job.Rights.Authorize(access.Change{Op: access.Symlink, Path: c.target.path(r.key), To: r.link, Root: string(c.to.Path)})
}

// whyWithheld returns a warning if the target gets a link in its manifest alone, for safety. A restore
// brings it back, and one user's link must not fail the backup of all.
func (c *Copy) whyWithheld(r *record) error {
	if r.link == "" || r.key == "" || !holds(c.to, r.kind) {
		return nil
	}
	if _, err := c.Namespace.TrustOf(c.place(r.key), r.link, r.origin); err != nil && c.mayLink(r) == nil {
		return errs.E(errs.Unsupported, "", "", fmt.Errorf("only the manifest has this link: %s", err.Error()))
	}
	return nil
}

// differs reports whether a name of the target must be made again to be like that of the source.
func (c *Copy) differs(src, dst *node) bool {
	if other := dst.kind != src.kind || dst.link != src.link || dst.device != src.device; other || src.link == "" || c.mayLink(&src.record) != nil {
		return other
	}
	if src.origin == attr.InertOrigin {
		return dst.origin != attr.InertOrigin
	}
	trust, _ := c.Namespace.TrustOf(c.place(src.key), src.link, src.origin)
	return trust == attr.Trusted && dst.origin != attr.Origin(c.to.Path) && dst.stored.indexed == nil // an administrator has made it again
}
