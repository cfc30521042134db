package client

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
)

// prepareParallel is how many files are fetched at once for descriptors that
// nobody waits for.
const prepareParallel = 16

// wanted is a file whose descriptor is asked for before anybody wants it. It has
// taken the place of one in descriptors.
type wanted struct {
	file   *File
	shared *sharedFile
	ticket *block.Ticket
}

// PrepareDescriptors gets the descriptors of files that are likely to be opened
// soon, as far as workers of this host have them and there is room, beside the
// caller and many at once. Files of at most a page are fetched for it, as by
// FillDescriptor. It is a hint: errors are nobody's.
func (c *Client) PrepareDescriptors(entries []*Entry) {
	c.background(func(ctx context.Context) {
		list := c.reserveAll(entries)
		if len(list) > 1 {
			list = c.takeCached(ctx, list)
		}
		var group errgroup.Group
		group.SetLimit(prepareParallel)
		for _, q := range list {
			group.Go(func() error {
				ahead := blockio.DescriptorOptions{Fill: true, Priority: blockio.PriorityLoad}
				err := q.file.fetchDescriptor(ctx, q.shared, ahead)
				c.descriptors.prepared(q.shared, err, ctx.Err() == nil)
				return nil
			})
		}
		_ = group.Wait() // there are no errors
	})
}

// PrepareCached is PrepareDescriptors for files that may well be opened soon:
// nothing is fetched for them, and no descriptor that is kept is closed.
func (c *Client) PrepareCached(entries []*Entry) {
	if entries = entries[:min(len(entries), c.descriptors.free())]; len(entries) == 0 {
		return
	}
	c.background(func(ctx context.Context) {
		for _, q := range c.takeCached(ctx, c.reserveAll(entries)) {
			c.descriptors.prepared(q.shared, errs.NotCached, false)
		}
	})
}

// reserveAll returns those of the entries that it is worth asking for.
func (c *Client) reserveAll(entries []*Entry) []wanted {
	list := make([]wanted, 0, len(entries))
	for _, e := range entries {
		if e.Dir || e.Size == 0 || e.Ticket == nil || !c.descriptors.reserve(e.FileID) {
			continue
		}
		list = append(list, wanted{c.newFile(e), c.descriptors.question(e), e.Ticket})
	}
	return list
}

// takeCached asks the first worker of this host that is to have each file for
// the descriptors of those that are cached, all of a worker's at once. It
// returns the files that must be asked for one by one.
func (c *Client) takeCached(ctx context.Context, list []wanted) (rest []wanted) {
	groups := make(map[block.WorkerID][]wanted)
	for _, q := range list {
		w, err := q.file.remote.LocalOwner(ctx)
		if err != nil || w == "" {
			rest = append(rest, q)
			continue
		}
		groups[w] = append(groups[w], q)
	}
	for id, group := range groups {
		tickets := make([]*block.Ticket, len(group))
		for i := range group {
			tickets[i] = group[i].ticket
		}
		within, cancel := context.WithTimeout(ctx, askTimeout)
		passed, ok := c.router.Descriptors(within, id, tickets, blockio.PriorityLoad)
		cancel()
		if !ok {
			rest = append(rest, group...)
			continue
		}
		for i, q := range group {
			if errors.Is(passed[i].Err, errs.NotCached) {
				rest = append(rest, q)
				continue
			}
			q.shared.worker, q.shared.file, q.shared.base = id, passed[i].File, passed[i].Base
			c.descriptors.prepared(q.shared, passed[i].Err, ctx.Err() == nil)
		}
	}
	return rest
}
