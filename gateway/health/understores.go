package health

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"millrace/client"
	"millrace/internal/errs"
	"millrace/internal/text"
)

// source is how the errors of under-stores were found.
type source int

const (
	reported source = iota // by masters and workers in their own work
	probed                 // by requests that were sent for this check
	refused                // as reported, since the caller may not have them probed
)

// checkUnderStores has the masters and the live workers read from each under-store
// with the keys that they have. Only administrators may ask for that: others are shown
// the errors that are known.
func (e *exam) checkUnderStores(ctx context.Context, st *client.Status, known []client.UFSTrouble) {
	var troubles []client.UFSTrouble
	asked := false // the workers, by one master
	denied := false
	for _, m := range st.Masters {
		found, err := e.askUnderStores(ctx, m.Address, !asked)
		switch {
		case err == nil:
			asked = true
			troubles = append(troubles, found...)
		case errs.KindOf(err) == errs.Unsupported: // an older one
		case errs.KindOf(err) == errs.Permission:
			denied = true
		default:
			e.Warn("under-stores", fmt.Sprintf("master %s did not look at them: %v", m.ID, err), "see what is said of that master")
		}
	}
	switch {
	case asked:
		e.tellUnderStores(st, troubles, probed)
	case denied:
		e.tellUnderStores(st, known, refused)
	}
}

// askUnderStores asks one master, and no other in its place.
func (e *exam) askUnderStores(ctx context.Context, master string, workers bool) ([]client.UFSTrouble, error) {
	c, err := e.dial(ctx, master)
	if err != nil {
		return nil, err
	}
	list, err := c.CheckUFS(ctx, "", workers)
	return list, errors.Join(err, c.Close())
}

// tellUnderStores says of each under-store whom it does not serve. Where it serves
// another worker, that one's readers are served all the same.
func (e *exam) tellUnderStores(st *client.Status, troubles []client.UFSTrouble, from source) {
	live := 0
	for _, w := range st.Workers {
		if w.State == "live" || w.State == "draining" {
			live++
		}
	}
	for _, m := range st.UFS {
		check, unserved := "under-store "+m.Path, 0
		of := slices.DeleteFunc(slices.Clone(troubles), func(t client.UFSTrouble) bool { return t.Path != m.Path })
		for _, t := range of {
			if t.Role == "worker" {
				unserved++
			}
		}
		for _, t := range of {
			detail := fmt.Sprintf("%s does not serve %s %s: %s", m.URI, t.Role, t.Member, t.Error)
			if t.Role == "worker" && unserved < live {
				e.Warn(check, detail, "mend what it reaches the under-store with; until then other workers read for it")
			} else {
				e.Problem(check, detail, "mend it, or what the cluster reaches it with; what is cached is served meanwhile")
			}
		}
		switch {
		case len(of) > 0:
		case from == refused:
			e.OK(check, "%s is not tested: only administrators may do that", m.URI)
		case from == reported:
			e.OK(check, "no master or worker reports trouble with %s", m.URI)
		default:
			e.OK(check, "%s serves the masters and %s", m.URI, text.Plural(int64(live), "worker", "workers"))
		}
	}
}

// tellLeftOut warns of names that lists of under-stores do not show.
func (e *exam) tellLeftOut(mounts []client.MountLeftOut) {
	const most = 3 // named in one finding
	for _, m := range mounts {
		var names []string
		failed := false
		for _, o := range m.Names[:min(len(m.Names), most)] {
			names = append(names, text.Printable(o.Path)+" ("+o.Err.Error()+")")
			failed = failed || o.Failed
		}
		detail := "left out of lists lately: " + strings.Join(names, ", ")
		switch more := len(m.Names) - len(names); {
		case m.More:
			detail += fmt.Sprintf(", and more than %d others", more)
		case more > 0:
			detail += fmt.Sprintf(", and %d more", more)
		}
		advice := "rename them in the under-store, if they are wanted; millrace ls -R " + m.Path + " names all"
		if failed {
			advice = "let the masters and workers read them; millrace ls -R " + m.Path + " names all"
		}
		e.Warn("under-store "+m.Path, detail, advice)
	}
}
