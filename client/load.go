package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/glob"
)

// The bounds of the paths of one load.
const (
	MaxLoadPaths = 5_000_000
	MaxLoadBytes = 500 << 20
)

const (
	// So many paths and bytes of them go with a job. More are sent before it, as a list,
	// so many bytes at a time.
	directPaths = 1000
	directBytes = 1 << 20
	// listTimeout bounds a call for which the leader goes through all of a list.
	listTimeout = 5 * time.Minute
)

// Load says what a load job is to bring into the cache.
type Load struct {
	// Paths are files and directories, loaded in this order. No character of them has a
	// special meaning.
	Paths []string
	// Globs are patterns such as /d/*.parquet or /d/**/train-?. One that is the name of a
	// file or directory stands for that alone.
	Globs []string

	Options LoadOptions

	// Every is a cron expression, in UTC unless it begins with CRON_TZ=ZONE, at whose times
	// the load is done again. OnChange loads what a sync or an event finds new or changed.
	// With either, the job is the first of a Schedule, which has the same ID.
	Every    string
	OnChange bool
}

// SubmitLoad starts a load job of files and directories, and returns its ID.
func (c *Client) SubmitLoad(ctx context.Context, paths []string) (string, error) {
	return c.StartLoad(ctx, Load{Paths: paths})
}

// StartLoad starts a load job and returns its ID. By then a majority of the masters has
// the job and all its paths on disk.
func (c *Client) StartLoad(ctx context.Context, l Load) (id string, err error) {
	// So many arguments are what a shell has made of a pattern.
	if len(l.Globs) > directPaths || !slices.ContainsFunc(l.Globs, glob.Is) {
		l.Paths, l.Globs = slices.Concat(l.Globs, l.Paths), nil
	}
	r := &api.StartLoadRequest{IdempotencyKey: rand.Text(), Options: l.Options.proto(), Every: l.Every, OnChange: l.OnChange}
	var pathBytes, globBytes int
	if r.Paths, pathBytes, err = loadPaths(l.Paths); err != nil {
		return "", err
	}
	if r.Globs, globBytes, err = loadPaths(l.Globs); err != nil {
		return "", err
	}
	timeout := c.cfg.CallTimeout.Std()
	if len(r.Paths)+len(r.Globs) > directPaths || pathBytes+globBytes > directBytes {
		if r.List, err = c.putList(ctx, r.Paths); err != nil {
			return "", err
		}
		r.Paths, timeout = nil, listTimeout
	}
	err = c.masters.CallFor(ctx, timeout, "submit load job", "", func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewJobServiceClient(cc).StartLoad(ctx, r)
		id = reply.GetId()
		return err
	})
	return id, err
}

// loadPaths cleans the paths of a load, and says how long they are together.
func loadPaths(paths []string) (cleaned [][]byte, size int, err error) {
	for _, p := range paths {
		if p, err = clean("load", p); err != nil {
			return nil, 0, err
		}
		if size += len(p); size > MaxLoadBytes || len(paths) > MaxLoadPaths {
			return nil, 0, errs.E(errs.Invalid, "load", "", fmt.Errorf("more than %d paths, or %d MiB of them", MaxLoadPaths, MaxLoadBytes>>20)).
				WithHint("split the list, or name directories")
		}
		cleaned = append(cleaned, []byte(p))
	}
	return cleaned, size, nil
}

// putList gives paths to the masters, and returns what they call the parts.
func (c *Client) putList(ctx context.Context, paths [][]byte) (parts []string, err error) {
	for len(paths) > 0 {
		n := 0
		for size := 0; n < len(paths) && size < directBytes; n++ {
			size += len(paths[n])
		}
		err := c.masters.Call(ctx, "send list of paths", "", func(ctx context.Context, cc *grpc.ClientConn) error {
			reply, err := api.NewJobServiceClient(cc).PutList(ctx, &api.PutListRequest{Paths: paths[:n]})
			parts = append(parts, reply.GetParts()...)
			return err
		})
		if err != nil {
			return nil, err
		}
		paths = paths[n:]
	}
	return parts, nil
}

// RetryJob starts a job over what has failed in one that has ended, with the same
// options, and returns its ID.
func (c *Client) RetryJob(ctx context.Context, id string) (retry string, err error) {
	r := &api.RetryJobRequest{Id: id, IdempotencyKey: rand.Text()}
	err = c.masters.CallFor(ctx, listTimeout, "retry load job", id, func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewJobServiceClient(cc).RetryJob(ctx, r)
		retry = reply.GetId()
		return err
	})
	return retry, err
}

// JobLimits are those of LoadOptions that can be changed. One that is nil stays; 0 is none.
type JobLimits struct {
	Bandwidth, Concurrency *int64
}

// SetJob changes the limits of a job that is under way. For the ID of a schedule it changes
// those of all its jobs.
func (c *Client) SetJob(ctx context.Context, id string, l JobLimits) error {
	if l == (JobLimits{}) {
		return errs.E(errs.Invalid, "change load job", id, errors.New("no limit is given"))
	}
	return c.masters.Call(ctx, "change load job", id, func(ctx context.Context, cc *grpc.ClientConn) error {
		_, err := api.NewJobServiceClient(cc).SetJob(ctx, &api.SetJobRequest{Id: id, Bandwidth: l.Bandwidth, Concurrency: l.Concurrency})
		return err
	})
}
