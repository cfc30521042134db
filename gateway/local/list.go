package local

import (
	"fmt"

	"millrace/client"
	"millrace/internal/errs"
)

const (
	// maxListText is the size of JSON, in bytes, at which a page of a listing ends.
	maxListText = 8 << 20
	// textStep is how much memory a long listing reserves at a time.
	textStep = 512 << 10
)

// reserveText reports whether the JSON of an answer may grow beyond n bytes. What exceeds
// connMemory is reserved from the shared budget.
func (c *conn) reserveText(n int) bool {
	for int64(n) > connMemory+c.a.text {
		if !c.s.memory.reserve(textStep) {
			return false
		}
		c.a.text += textStep
	}
	return true
}

// list describes what is at a path, in the order of the paths.
func (t *task) list() error {
	p, err := t.q.path.clean()
	if err != nil {
		return err
	}
	if t.q.limit < 1 || t.q.limit > maxEntries {
		return errs.E(errs.Invalid, "list", p, fmt.Errorf("limit %d: want 1 to %d", t.q.limit, maxEntries))
	}
	limit := int(t.q.limit)
	b := t.c.a.json
	b = append(b, '{')
	markers := t.q.markers && t.q.recursive
	if markers {
		b = append(b, `"markers":true,`...)
	}
	b = append(b, `"entries":[`...)
	n, next := 0, ""
	for e, err := range t.who.List(t.wait(), t.c.s.deps.Client, p, client.ListOptions{
		Recursive: t.q.recursive, WithTickets: t.q.tickets, WithCached: t.q.cached, Markers: markers,
		Ordered: true, Prefix: string(t.q.prefix), After: string(t.q.after), Limit: limit + 1,
	}) {
		if err != nil {
			return err
		}
		if n == limit || n > 0 && (len(b) > maxListText || !t.c.reserveText(len(b))) {
			b = append(b, `],"next":`...)
			b = appendName(b, next)
			b = append(b, '}')
			t.c.a.json = b
			return nil
		}
		if n > 0 {
			b = append(b, ',')
		}
		if b, err = appendEntry(b, t.issued(e), carried{t.q.tickets, t.q.cached}); err != nil {
			return err
		}
		n++
		if next = e.Path; e.Dir {
			next += "/"
		}
	}
	b = append(b, "]}"...)
	t.c.a.json = b
	return nil
}
