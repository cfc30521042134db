package local

import (
	"context"
	"sync"

	"millrace/block"
	"millrace/client"
)

const (
	// prefetchParallel is how many files are prefetched at a time, and prefetchWaiting how many
	// more are queued. Any others are dropped.
	prefetchParallel = 16
	prefetchWaiting  = 4096
)

// prefetcher fetches files into the cache that programs said they will read.
type prefetcher struct {
	client Client
	queue  chan *client.Entry
}

func newPrefetcher(c Client) *prefetcher {
	return &prefetcher{client: c, queue: make(chan *client.Entry, prefetchWaiting)}
}

// run fetches until ctx ends.
func (p *prefetcher) run(ctx context.Context) {
	var fetching sync.WaitGroup
	defer fetching.Wait()
	for range prefetchParallel {
		fetching.Go(func() {
			for {
				select {
				case e := <-p.queue:
					p.fetch(ctx, e)
				case <-ctx.Done():
					return
				}
			}
		})
	}
}

// add begins to fetch files, and drops those that do not fit in the queue.
func (p *prefetcher) add(entries []*client.Entry) {
	small := make([]*client.Entry, 0, len(entries))
	for _, e := range entries {
		if e.Size <= block.PageSize {
			small = append(small, e)
			continue
		}
		select {
		case p.queue <- e:
		default: // a prefetch is only a hint
		}
	}
	if len(small) > 0 {
		p.client.PrepareDescriptors(small)
	}
}

// fetch gets a file cached, unless this host has it already.
func (p *prefetcher) fetch(ctx context.Context, e *client.Entry) {
	if d := p.client.Descriptors(ctx, []*client.Entry{e})[0]; d != nil {
		_ = d.Close() // was only opened
		return
	}
	f, err := p.client.OpenEntry(ctx, e)
	if err != nil {
		return
	}
	defer f.Close()
	_ = f.Prefetch(ctx) // it is only a hint
}

// prefetch looks up files and answers without waiting for their bytes.
func (t *task) prefetch() error {
	all := t.lookUpAll(len(t.q.files), func(i int) *file { return &t.q.files[i] })
	entries := make([]*client.Entry, 0, len(all))
	for _, f := range all {
		if f.err == nil && !f.e.Dir && f.e.Size > 0 {
			entries = append(entries, f.e)
		}
	}
	t.c.s.prefetch.add(entries)
	return t.done(nil)
}
