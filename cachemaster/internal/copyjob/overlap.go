package copyjob

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"path"
	"slices"
	"strings"

	"millrace/cachemaster/fsm"
	"millrace/cachemaster/namespace"
	"millrace/internal/errs"
	"millrace/internal/nspath"
	"millrace/internal/ufskind"
	"millrace/ufs"
)

// probePrefix begins the name of the file that shows whether two addresses are of one server.
const probePrefix = ".millrace-probe-"

func overlap(a, b string) bool { return nspath.Within(a, b) || nspath.Within(b, a) }

func errOverlap(source, target string) error {
	return errs.Errorf(errs.Invalid, "%s and %s are the same, or one is inside the other", source, target).WithHint("copy to a path beside the source")
}

// overlapCheck finds the source under another name.
type overlapCheck struct {
	stores *namespace.Stores
	state  *fsm.State
	source string
	probes bool // a file may be written for that
}

// refuse refuses a place that is in the source, or that the source is in.
func (o overlapCheck) refuse(ctx context.Context, to namespace.Place) error {
	kind := ufskind.Of(to.Mount.URI)
	for _, from := range namespace.Covering(o.state, o.source) {
		if kind.Unique || ufskind.Of(from.Mount.URI).Scheme != kind.Scheme {
			continue
		}
		target := namespace.Absolute(string(to.Mount.Path), to.Path)
		if found, err := o.overlaps(ctx, from, to); found {
			return errOverlap(o.source, target)
		} else if err != nil {
			return &namespace.UFSError{Err: errs.Wrap(err, "check that the source is outside of", target)}
		}
	}
	return nil
}

func (o overlapCheck) overlaps(ctx context.Context, from, to namespace.Place) (bool, error) {
	source, release, err := o.stores.Use(ctx, from.Mount)
	if err != nil {
		return false, err
	}
	defer release()
	target, release, err := o.stores.Use(ctx, to.Mount)
	if err != nil {
		return false, err
	}
	defer release()
	locations := ufs.Locations(target, to.Path)
	for _, a := range ufs.Locations(source, from.Path) {
		if slices.ContainsFunc(locations, func(b string) bool { return overlap(a, b) }) {
			return true, nil
		}
	}
	fromAuthority, fromPrefix := ufskind.Split(from.Mount.URI)
	toAuthority, toPrefix := ufskind.Split(to.Mount.URI)
	a, b := path.Join("/", fromPrefix, from.Path), path.Join("/", toPrefix, to.Path)
	switch bucket := ufskind.Of(to.Mount.URI).Bucket; {
	case !overlap(a, b), bucket && fromAuthority != toAuthority:
		return false, nil
	case !bucket && fromAuthority == toAuthority:
		return true, nil
	case !o.probes:
		return false, nil
	}
	name := path.Join(max(a, b), probePrefix+rand.Text()) // in the deeper of the two
	inSource, _ := nspath.Rel(name, path.Join("/", fromPrefix))
	inTarget, _ := nspath.Rel(name, path.Join("/", toPrefix))
	return probe(ctx, source, inSource, target, inTarget)
}

// probe reports whether the source has a file that is written to the target.
func probe(ctx context.Context, source ufs.Store, inSource string, target ufs.Store, inTarget string) (bool, error) {
	w, ok := ufs.As[ufs.Writer](target)
	if !ok {
		return false, errs.ReadOnly
	}
	made, err := w.Put(ctx, ufs.Draft{Path: inTarget, ID: rand.Text()}, ufs.Absent, strings.NewReader("\n"), 1)
	if err != nil {
		return false, err
	}
	_, err = source.Stat(ctx, inSource)
	found := err == nil
	if errors.Is(err, errs.NotFound) || errors.Is(err, errs.NotDir) {
		err = nil
	}
	return found, cmp.Or(err, w.Remove(ctx, made, true))
}

// checkNotSource refuses to prune local files that the source shows too, through a link or a mount
// below its root. Their tags have the inode and its change time.
func (c *Copy) checkNotSource(ctx context.Context, batch []*node) error {
	local := func(at namespace.Place) bool { return ufskind.Of(at.Mount.URI).Local }
	if !local(c.place("")) || !slices.ContainsFunc(namespace.Covering(c.State(), c.source.root), local) {
		return nil
	}
	keys := make(map[string]string)
	for _, n := range batch {
		if n.ticket != nil {
			keys[n.ticket.Tag] = n.key
		}
	}
	for n, err := range c.source.walk(ctx) {
		if err != nil {
			return notPruned(err)
		} else if n.ticket != nil && keys[n.ticket.Tag] != "" {
			return errs.Errorf(errs.Invalid, "nothing was removed, since %s is the same file as %s", c.target.path(keys[n.ticket.Tag]), c.source.path(n.key)).
				WithHint("copy to a directory that no link or mount of the source leads to")
		}
	}
	return nil
}
