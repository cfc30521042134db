package local

import (
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/gateway/lookahead"
	"millrace/internal/access"
	"millrace/internal/errs"
)

// parallel is how many files of one request are looked up or fetched at a time.
const parallel = 32

// hello answers with the gateway's version and limits.
func (t *task) hello() error {
	t.c.name = fmt.Sprintf("%.100s", t.q.client)
	b := t.c.a.json
	b = append(b, `{"protocol":1,"version":`...)
	b = appendString(b, t.c.s.deps.Version)
	b = fmt.Appendf(b, `,"descriptors":%t,"limits":{"request":%d`, t.c.passFDs, maxRequest)
	b = appendInt(b, "items", maxItems)
	b = appendInt(b, "removals", maxRemovals)
	b = appendInt(b, "descriptors", maxDescriptors)
	b = appendInt(b, "answer", maxBody)
	b = appendInt(b, "connections", int64(t.c.s.cfg.Connections))
	b = append(b, "}}"...)
	t.c.a.json = b
	return nil
}

// stat describes one path.
func (t *task) stat() error {
	f, ok := t.known(&t.q.file)
	if !ok {
		t.ask(&f, t.q.path)
	}
	return t.describe(f.e, f.err)
}

// describe answers with an entry, or with the error.
func (t *task) describe(e *client.Entry, err error) error {
	if err != nil {
		return err
	}
	t.c.a.json = append(t.c.a.json, `{"entry":`...)
	t.c.a.json, err = appendEntry(t.c.a.json, t.issued(e), carried{ticket: true})
	t.c.a.json = append(t.c.a.json, '}')
	return err
}

// found is the result of looking up one file of a request.
type found struct {
	e     *client.Entry
	fixed bool // a ticket has fixed the version
	err   error
}

// known authorizes a file and looks it up by its ticket or in the SDK's cache. It returns false
// if a master must be asked.
func (t *task) known(f *file) (found, bool) {
	p, err := f.path.clean()
	if err != nil {
		return found{err: err}, true
	}
	if !t.who.May(access.Read, p) {
		return t.statAncestor(p), true
	}
	if len(f.ticket) == 0 {
		e := t.cached(p)
		return found{e: e}, e != nil
	}
	e, err := t.c.s.tickets.entryOf(p, f.ticket)
	if err != nil {
		return found{err: err}, true
	}
	if err := t.verifyTicket(e); err != nil {
		if now := t.cached(p); t.c.local.Account != nil && now != nil && now.FileID == e.FileID {
			return found{now, true, nil}, true
		}
		return found{e, true, err}, t.boundErr != nil
	}
	if !e.Ticket.Unsettled {
		return found{e, true, nil}, true
	}
	// The ticket was issued just after the file was written, so reads with it bypass the cache.
	// By now there may be a better one for the same version.
	if now := t.cached(p); now != nil && now.FileID == e.FileID {
		return found{now, true, nil}, true
	}
	return found{e, true, nil}, false
}

// cached returns the SDK's entry of a file, unless modes may close that to the caller.
func (t *task) cached(p string) *client.Entry {
	if e := t.c.s.deps.Client.Known(p); lookahead.Serves(e, t.c.local.Account) {
		return e
	}
	return nil
}

// ask asks a master about a file that is not known.
func (t *task) ask(f *found, path name) {
	p, _ := path.clean() // known has validated it
	e, err := t.c.s.deps.Client.Stat(t.wait(), p, client.StatOptions{WithTicket: true})
	if err == nil {
		t.c.s.deps.Client.Remember([]*client.Entry{e})
		t.c.s.ahead.AskedFor(t.c.local.Account, p)
	}
	switch {
	case !f.fixed, err == nil && e.FileID == f.e.FileID:
		f.e, f.err = e, err
	case t.c.local.Account != nil && f.err != nil && err != nil && !errors.Is(err, errs.NotFound):
		f.err = err
	}
}

// lookUpAll looks up files. The calls to masters run concurrently.
func (t *task) lookUpAll(n int, at func(i int) *file) []found {
	all := make([]found, n)
	var missing []int
	for i := range all {
		var ok bool
		if all[i], ok = t.known(at(i)); !ok {
			missing = append(missing, i)
		}
	}
	if len(missing) > 0 {
		t.wait()
		var group errgroup.Group
		group.SetLimit(parallel)
		for _, i := range missing {
			group.Go(func() error {
				t.ask(&all[i], at(i).path)
				return nil
			})
		}
		_ = group.Wait() // there are no errors
	}
	for i, f := range all {
		switch {
		case f.err != nil || f.e.Dir:
		case f.e.Ticket == nil:
			all[i].err = errs.Wrap(access.ErrUnreadable, "open", f.e.Path)
		default:
			all[i].err = f.e.CheckBytes()
		}
	}
	t.auditItems(all, at)
	return all
}

// localDescriptors returns a descriptor for each file that is fully cached on this host, and nil
// for the others.
func (t *task) localDescriptors(all []found) []Descriptor {
	entries := make([]*client.Entry, len(all))
	for i, f := range all {
		if f.err == nil && !f.e.Dir {
			entries[i] = f.e
		}
	}
	return t.c.s.deps.Client.Descriptors(t.parent, entries)
}

// passable reports whether a client can use a descriptor: the protocol requires the bytes to
// begin at offset 0.
func passable(d Descriptor) bool {
	if d == nil {
		return false
	}
	base, _ := d.Extent()
	return base == 0
}

// pass puts a descriptor into the answer, and returns its number there.
func (t *task) pass(d Descriptor) int {
	t.c.a.fds = append(t.c.a.fds, d)
	return len(t.c.a.fds) - 1
}

// closeAll closes the descriptors that are in no answer.
func closeAll(local []Descriptor) {
	for _, d := range local {
		if d != nil {
			_ = d.Close() // was only read
		}
	}
}

// open describes files, and passes the descriptors of those that are cached on this host.
func (t *task) open() error {
	all := t.lookUpAll(len(t.q.files), func(i int) *file { return &t.q.files[i] })
	var local []Descriptor
	if t.passFDs {
		local = t.localDescriptors(all[:min(len(all), maxDescriptors)])
		defer closeAll(local)
	}
	b := t.c.a.json
	b = append(b, `{"items":[`...)
	for i, f := range all {
		if i > 0 {
			b = append(b, ',')
		}
		if f.err == nil && f.e.Dir {
			f.err = errs.E(errs.IsDir, "open", f.e.Path, nil)
		}
		if f.err != nil {
			b = appendError(b, f.err)
			continue
		}
		b = append(b, `{"entry":`...)
		var err error
		if b, err = appendEntry(b, t.issued(f.e), carried{ticket: true}); err != nil {
			return err
		}
		if i < len(local) && passable(local[i]) {
			b = appendInt(b, "fd", int64(t.pass(local[i])))
			local[i] = nil
		}
		b = append(b, '}')
	}
	b = append(b, "]}"...)
	t.c.a.json = b
	t.c.s.count.items.Add(float64(len(all)))
	return nil
}
