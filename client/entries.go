package client

import (
	"time"

	"millrace/client/internal/route"
)

// Known returns what a master said of a file, with its ticket, while that answer is
// valid; nil if a master would have to be asked.
func (c *Client) Known(p string) *Entry {
	e, ok := c.entries.Get(p)
	if now := time.Now(); !ok || !c.current(e, now) || route.Expired(e.Ticket, now) || c.doubted.Contains(p) {
		return nil
	}
	return e
}

// Remember keeps entries that a list brought, so that Known and Open have them for as
// long as they are valid. Those without a ticket are passed over, and those of which a
// later answer is known.
func (c *Client) Remember(entries []*Entry) {
	now := time.Now()
	for _, e := range entries {
		if !e.Dir && e.Ticket != nil && now.Before(e.ValidUntil) {
			c.enter(e)
		}
	}
}

// enter has Known and Open know an entry, unless what they know was asked for later: a
// list may take long.
func (c *Client) enter(e *Entry) {
	c.enters.Lock()
	defer c.enters.Unlock()
	if there, ok := c.entries.Peek(e.Path); !ok || !there.Asked.After(e.Asked) {
		c.entries.Add(e.Path, e)
	}
}
