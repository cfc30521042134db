package csi

import (
	"cmp"
	"context"
	"errors"
	"path"
	"strconv"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sync/errgroup"

	"millrace/client"
	"millrace/internal/errs"
)

const (
	// The volume PARENT/NAME is recorded by the empty directory PARENT/.csi-volumes/NAME/BYTES.
	// The record is made first and removed last. It proves that the driver made the volume,
	// and keeps the capacity, with which a repeated request must agree.
	recordsDir = ".csi-volumes"

	removeBatch    = 1000 // names that are listed at a time
	removeParallel = 16
)

func recordOf(dir string) string { return path.Join(path.Dir(dir), recordsDir, path.Base(dir)) }

func fits(bytes int64, r *spec.CapacityRange) bool {
	return bytes >= r.GetRequiredBytes() && (r.GetLimitBytes() == 0 || bytes <= r.GetLimitBytes())
}

// makeDirectory makes the directory of a volume, or finds it, and returns its capacity.
func (c *Controller) makeDirectory(ctx context.Context, dir string, size *spec.CapacityRange) (int64, error) {
	records, err := c.children(ctx, recordOf(dir))
	if err != nil {
		return 0, err
	}
	capacity := size.GetRequiredBytes()
	if len(records) == 0 {
		err = c.record(ctx, dir, capacity)
	} else {
		capacity, err = strconv.ParseInt(path.Base(records[0].Path), 10, 64)
	}
	if err != nil {
		return 0, errs.Wrap(err, "record volume", dir)
	}
	if !fits(capacity, size) {
		return 0, failf(errs.Exists, "the volume %q exists with a capacity of %d bytes", dir, capacity)
	}
	// Nobody knows yet as which user the pods will run.
	_, err = c.Client.Mkdir(ctx, dir, client.MkdirOptions{Parents: true, Attr: client.AttrChange{Mode: new(uint32(0o777))}})
	return capacity, err
}

func (c *Controller) record(ctx context.Context, dir string, capacity int64) error {
	if _, err := c.Client.Stat(ctx, dir, client.StatOptions{}); !errors.Is(err, errs.NotFound) {
		return cmp.Or(err, failf(errs.Exists, "it exists, and the driver did not make it"))
	}
	_, err := c.Client.Mkdir(ctx, path.Join(recordOf(dir), strconv.FormatInt(capacity, 10)), client.MkdirOptions{Parents: true})
	return err
}

func (c *Controller) deleteDirectory(ctx context.Context, dir string) error {
	if _, err := c.Client.Stat(ctx, recordOf(dir), client.StatOptions{}); err != nil {
		return unlessGone(err)
	}
	if err := c.removeTree(ctx, dir); err != nil {
		return err
	}
	return c.removeTree(ctx, recordOf(dir))
}

// removeTree removes a directory with all in it. It follows no symbolic link.
func (c *Controller) removeTree(ctx context.Context, dir string) error {
	for {
		// Only "not empty" proves that it is a real directory, and has the leader list it anew.
		refusal := c.Client.Remove(ctx, dir, client.RemoveOptions{Dir: true})
		if !errors.Is(refusal, errs.NotEmpty) {
			return unlessGone(refusal)
		}
		batch, err := c.children(ctx, dir)
		if len(batch) == 0 {
			return cmp.Or(err, refusal)
		}
		var files errgroup.Group
		files.SetLimit(removeParallel)
		for _, e := range batch {
			if !e.Dir || e.IsLink() {
				files.Go(func() error { return unlessGone(c.Client.Remove(ctx, e.Path, client.RemoveOptions{Cached: true})) })
			} else if err = c.removeTree(ctx, e.Path); err != nil {
				break
			}
		}
		if err := cmp.Or(err, files.Wait()); err != nil {
			return err
		}
	}
}

// children returns the first entries of a directory, and none if it does not exist.
func (c *Controller) children(ctx context.Context, dir string) (all []*client.Entry, _ error) {
	for e, err := range c.Client.List(ctx, dir, client.ListOptions{Limit: removeBatch}) {
		if err != nil {
			return nil, unlessGone(err)
		}
		all = append(all, e)
	}
	return all, nil
}

func unlessGone(err error) error {
	if errors.Is(err, errs.NotFound) {
		return nil
	}
	return err
}
