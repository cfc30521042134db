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
	"millrace/internal/ufskind"
)

// source is how the errors of under-stores were found.
type source int

const (
	reported source = iota // by masters and workers in their own work
	probed                 // by requests that were sent for this check
	refused                // as reported, since the caller may not have them probed
)

// checkUnderStores has the masters and the live workers probe each under-store with their own
// credentials. Only administrators may request that; others are shown the known errors.
func (e *checker) checkUnderStores(ctx context.Context, st *client.Status, known []client.UFSTrouble) {
	var failures []client.UFSTrouble
	asked := false // the workers, by one master
	denied := false
	for _, m := range st.Masters {
		found, err := e.askUnderStores(ctx, m.Address, !asked)
		switch {
		case err == nil:
			asked = true
			failures = append(failures, found...)
		case errs.KindOf(err) == errs.Permission, errs.KindOf(err) == errs.NotLeader: // a follower leaves refusals to the leader
			denied = true
		default:
			e.Warn("under-stores", fmt.Sprintf("master %s did not probe them: %v", m.ID, err), "see the findings for that master")
		}
	}
	switch {
	case asked:
		e.reportUnderStores(st, failures, probed)
	case denied:
		e.reportUnderStores(st, known, refused)
	}
}

// askUnderStores asks one master, and no other in its place.
func (e *checker) askUnderStores(ctx context.Context, master string, workers bool) ([]client.UFSTrouble, error) {
	c, err := e.dial(ctx, master)
	if err != nil {
		return nil, err
	}
	list, err := c.CheckUFS(ctx, "", workers)
	return list, errors.Join(err, c.Close())
}

// reportUnderStores reports the members for which each under-store fails. A failing worker is
// only a warning while another worker can read for it.
func (e *checker) reportUnderStores(st *client.Status, failures []client.UFSTrouble, from source) {
	live := 0
	for _, w := range st.Workers {
		if w.State == "live" || w.State == "draining" {
			live++
		}
	}
	for _, m := range st.UFS {
		check, unserved := "under-store "+m.Path, 0
		of := slices.DeleteFunc(slices.Clone(failures), func(t client.UFSTrouble) bool { return t.Path != m.Path })
		for _, t := range of {
			if t.Role == "worker" {
				unserved++
			}
		}
		for _, t := range of {
			detail := fmt.Sprintf("%s does not serve %s %s: %s", m.URI, t.Role, t.Member, t.Error)
			state, advice := Problem, "fix the under-store, or the cluster's credentials or route to it; cached data is served meanwhile"
			if t.Role == "worker" && unserved < live {
				state, advice = Warning, "fix its credentials or its route to the under-store; until then other workers read for it"
			}
			if m.URI == ufskind.NativeURI {
				advice = "let the workers reach the masters and each other; millrace fsck " + text.Printable(m.Path) + " names damaged files"
			}
			e.Add(state, check, detail, advice)
		}
		switch {
		case len(of) > 0:
		case from == refused:
			e.OK(check, "%s is not tested: only administrators may do that", m.URI)
		case from == reported:
			e.OK(check, "no master or worker reports errors with %s", m.URI)
		default:
			e.OK(check, "%s serves the masters and %s", m.URI, text.Plural(int64(live), "worker", "workers"))
		}
	}
}

// reportLeftOut warns of names that listings of under-stores leave out.
func (e *checker) reportLeftOut(mounts []client.MountLeftOut) {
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
