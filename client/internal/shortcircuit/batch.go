package shortcircuit

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
)

// fillParallel is how many files Fill has fetched at once.
const fillParallel = 64

// request is one file of a batch, for which a place is reserved.
type request struct {
	remote Remote
	shared *sharedFile
	index  int // in the batch
}

// GetAll gets the descriptors of many files with one request to each worker, and has nothing
// fetched. It calls got with the index of each file that has one.
func (c *Cache) GetAll(ctx context.Context, files []Remote, got func(int, Handle)) {
	within, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	groups := make(map[block.WorkerID][]request)
	for i, r := range files {
		h, f, err := c.useOrReserve(r)
		if f == nil {
			if err == nil {
				got(i, h)
			}
			continue
		}
		if id, err := r.LocalOwner(within); id != "" {
			groups[id] = append(groups[id], request{r, f, i})
		} else {
			_, _ = c.answered(f, errs.E(errs.Unsupported, "", "", errors.New("no worker of this host caches it")), err == nil)
		}
	}
	for id, group := range groups {
		answers, ok := c.askWorker(within, id, group, blockio.PriorityRead)
		for i, q := range group {
			if h, err := c.answered(q.shared, answers[i], ok && ctx.Err() == nil); err == nil {
				got(q.index, h)
			}
		}
	}
}

// Fill gets the descriptors of small files before anybody wants them, as far as the limit allows.
// The files are fetched for that, at priority p.
func (c *Cache) Fill(ctx context.Context, files []Remote, p blockio.Priority) {
	var group errgroup.Group
	group.SetLimit(fillParallel)
	for _, q := range c.reserveAll(files) {
		group.Go(func() error {
			o := blockio.DescriptorOptions{Fill: true, Priority: p}
			err := q.shared.accept(q.remote.Descriptor(ctx, time.Now().Add(askTimeout), o))
			c.prepared(q.shared, err, ctx.Err() == nil)
			return nil
		})
	}
	_ = group.Wait() // none fails
}

// PrepareCached gets the descriptors of cached files before anybody wants them, as far as the limit
// allows, with one request to each worker.
func (c *Cache) PrepareCached(ctx context.Context, files []Remote) {
	groups := make(map[block.WorkerID][]request)
	for _, q := range c.reserveAll(files) {
		if id, _ := q.remote.LocalOwner(ctx); id != "" {
			groups[id] = append(groups[id], q)
		} else {
			c.prepared(q.shared, errs.NotCached, false)
		}
	}
	for id, group := range groups {
		within, cancel := context.WithTimeout(ctx, askTimeout)
		answers, ok := c.askWorker(within, id, group, blockio.PriorityLoad)
		cancel()
		for i, q := range group {
			c.prepared(q.shared, answers[i], ok && ctx.Err() == nil)
		}
	}
}

// reserveAll returns requests for the files that are worth asking for.
func (c *Cache) reserveAll(files []Remote) []request {
	list := make([]request, 0, len(files))
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, r := range files {
		if c.limit == 0 || c.find(r.ID()) != nil {
			continue
		}
		if f, err := c.reserve(r); err == nil {
			list = append(list, request{r, f, i})
		}
	}
	return list
}

// askWorker sends a group of requests to one worker, and returns the error of each. It
// reports false if the worker could not be asked.
func (c *Cache) askWorker(ctx context.Context, id block.WorkerID, group []request, p blockio.Priority) ([]error, bool) {
	tickets, answers := make([]*block.Ticket, len(group)), make([]error, len(group))
	for i, q := range group {
		tickets[i], answers[i] = q.remote.Ticket(), errs.Unavailable
	}
	passed, ok := c.deps.Workers.Descriptors(ctx, id, tickets, p)
	for i := range passed {
		answers[i] = group[i].shared.accept(id, passed[i])
	}
	return answers, ok
}
