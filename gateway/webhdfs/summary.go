package webhdfs

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"millrace/client"
)

const (
	// parallel is how many directories or files one request works on at a time.
	parallel = 16
	noQuota  = -1
)

// summary counts what is at and below a path. Client.Usage would not count directories.
type summary struct {
	client             *client.Client
	walkers            *errgroup.Group
	files, dirs, bytes atomic.Int64
}

func (d describer) summarize(ctx context.Context, c *call) (*summary, error) {
	root, err := d.stat(ctx, c)
	if err != nil {
		return nil, err
	}
	s := &summary{client: d.client}
	s.walkers, ctx = errgroup.WithContext(ctx)
	s.walkers.SetLimit(parallel)
	s.walkers.Go(func() error { return s.add(ctx, root) })
	return s, c.keepAlive(s.walkers.Wait)
}

func (s *summary) add(ctx context.Context, e *client.Entry) error {
	if !e.Dir {
		s.files.Add(1)
		s.bytes.Add(e.Size)
		return nil
	}
	s.dirs.Add(1)
	for child, err := range s.client.List(ctx, e.Path, client.ListOptions{}) {
		switch {
		case isMissing(err): // it was removed meanwhile
			return nil
		case err != nil:
			return err
		case child.Dir && child.IsLink(): // which may lead in a circle
			s.files.Add(1)
		case !child.Dir || !s.walkers.TryGo(func() error { return s.add(ctx, child) }):
			if err := s.add(ctx, child); err != nil {
				return err
			}
		}
	}
	return nil
}

func (d describer) contentSummary(ctx context.Context, c *call) error {
	s, err := d.summarize(ctx, c)
	if err != nil {
		return err
	}
	return c.reply("ContentSummary", object{
		"length": s.bytes.Load(), "fileCount": s.files.Load(), "directoryCount": s.dirs.Load(),
		"spaceConsumed": s.bytes.Load(), "quota": noQuota, "spaceQuota": noQuota, "ecPolicy": "",
	})
}

func (d describer) quotaUsage(ctx context.Context, c *call) error {
	s, err := d.summarize(ctx, c)
	if err != nil {
		return err
	}
	return c.reply("QuotaUsage", object{
		"fileAndDirectoryCount": s.files.Load() + s.dirs.Load(), "spaceConsumed": s.bytes.Load(), "quota": noQuota, "spaceQuota": noQuota,
	})
}
