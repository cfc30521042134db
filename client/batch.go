package client

import (
	"context"
	"errors"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/client/internal/route"
	"millrace/internal/errs"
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

// Descriptors is File.Descriptor for many files at once, in as few questions to the
// workers of this host as can be. It returns, in the order of the entries, which need
// their tickets, nil for each that has no descriptor now: it is not cached whole on
// this host, or not handed out. Nothing is fetched for it.
func (c *Client) Descriptors(ctx context.Context, entries []*Entry) []*Descriptor {
	out := make([]*Descriptor, len(entries))
	s := c.descriptors
	if s.limit == 0 {
		return out
	}
	var missing []int
	s.mu.Lock()
	for i, e := range entries {
		if e == nil || e.Dir || e.Size == 0 || e.Ticket == nil {
			continue
		}
		if f := s.find(e.FileID); f != nil {
			out[i] = s.use(f)
		} else if s.ask(e.FileID) == nil {
			missing = append(missing, i)
		}
	}
	s.mu.Unlock()
	if len(missing) > 0 {
		c.askDescriptors(ctx, entries, missing, out)
	}
	return out
}

// askDescriptors asks the workers for what Descriptors did not find, for which ask has
// made room.
func (c *Client) askDescriptors(ctx context.Context, entries []*Entry, missing []int, out []*Descriptor) {
	within, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	groups := make(map[block.WorkerID][]int)
	for _, i := range missing {
		w, err := c.newFile(entries[i]).remote.LocalOwner(within)
		if w == "" {
			no := errs.E(errs.Unsupported, "", "", errors.New("no worker of this host is to have it"))
			_, _ = c.descriptors.answered(c.descriptors.question(entries[i]), no, err == nil)
			continue
		}
		groups[w] = append(groups[w], i)
	}
	for id, group := range groups {
		passed, ok := c.askWorker(within, id, entries, group)
		for i, at := range group {
			d, err := c.descriptors.answered(passed[i].to, passed[i].err, ok && ctx.Err() == nil)
			if err == nil {
				out[at] = d
			}
		}
	}
}

// asked is what a worker answered for one file.
type asked struct {
	to  *sharedFile
	err error
}

// askWorker asks one worker for the descriptors of the entries of a group. It returns
// false if the worker does not answer that.
func (c *Client) askWorker(ctx context.Context, w block.WorkerID, entries []*Entry, group []int) ([]asked, bool) {
	tickets := make([]*block.Ticket, len(group))
	all := make([]asked, len(group))
	for i, at := range group {
		tickets[i], all[i] = entries[at].Ticket, asked{c.descriptors.question(entries[at]), errs.Unavailable}
	}
	passed, ok := c.router.Descriptors(ctx, w, tickets, blockio.PriorityRead)
	for i := range passed {
		all[i].err = passed[i].Err
		all[i].to.worker, all[i].to.file, all[i].to.base = w, passed[i].File, passed[i].Base
	}
	return all, ok
}
