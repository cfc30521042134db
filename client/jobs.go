package client

import (
	"context"
	"errors"
	"io"
	"iter"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/leader"
)

// Job returns the state of a load job.
func (c *Client) Job(ctx context.Context, id string) (Job, error) {
	var out Job
	err := c.masters.Call(ctx, "look up load job", id, func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewJobServiceClient(cc).GetJob(ctx, &api.GetJobRequest{Id: id})
		if err == nil {
			out = c.sawJob(reply)
		}
		return err
	})
	return out, err
}

// sawJob converts the state of a load job. What was not cached before a job ended may be
// cached now.
func (c *Client) sawJob(in *api.Job) Job {
	j := jobOf(in)
	if j.Final() {
		c.local.LoadEnded()
	}
	return j
}

// Jobs returns the load jobs that the masters remember, newest first.
func (c *Client) Jobs(ctx context.Context) ([]Job, error) {
	out := []Job{}
	err := c.masters.Call(ctx, "list jobs", "", func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewJobServiceClient(cc).ListJobs(ctx, &api.ListJobsRequest{})
		if err != nil {
			return err
		}
		out = make([]Job, 0, len(reply.GetJobs()))
		for _, j := range reply.GetJobs() {
			out = append(out, jobOf(j))
		}
		return nil
	})
	return out, err
}

// CancelJob ends a load job that is under way and returns its state.
func (c *Client) CancelJob(ctx context.Context, id string) (Job, error) {
	var out Job
	// Canceling twice is canceling once.
	err := c.masters.Call(ctx, "cancel load job", id, func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewJobServiceClient(cc).CancelJob(ctx, &api.CancelJobRequest{Id: id})
		if err == nil {
			out = jobOf(reply)
		}
		return err
	})
	return out, err
}

// WatchJob yields the state of a load job at once and when it changes, and
// ends after a final state or an error. A change of the leader goes unseen.
func (c *Client) WatchJob(ctx context.Context, id string) iter.Seq2[Job, error] {
	return func(yield func(Job, error) bool) {
		for {
			job, more, err := c.watchOnce(ctx, id, yield)
			switch {
			case !more || err == nil && job.Final():
				return
			case ctx.Err() != nil:
				yield(job, errs.Wrap(ctx.Err(), "watch load job", id))
				return
			case err != nil:
				yield(job, errs.WrapOnce(err, "watch load job", id))
				return
			}
		}
	}
}

// watchOnce follows one stream until it is cut, which is no error. more is
// false when the reader stopped.
func (c *Client) watchOnce(ctx context.Context, id string, yield func(Job, error) bool) (last Job, more bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var stream grpc.ServerStreamingClient[api.Job]
	err = c.masters.Retry(ctx, leader.Always, func(attempt context.Context, cc *grpc.ClientConn) error {
		ctx, cancel := context.WithCancel(ctx) // of the stream, which goes on behind the attempt
		defer context.AfterFunc(attempt, cancel)()
		s, err := api.NewJobServiceClient(cc).WatchJob(ctx, &api.WatchJobRequest{Id: id})
		if err != nil {
			return err
		}
		first, err := s.Recv()
		if errors.Is(err, io.EOF) {
			return errs.E(errs.Unavailable, "", "", err)
		}
		last, stream = c.sawJob(first), s
		return err
	})
	if err != nil {
		return last, true, err
	}
	for {
		if !yield(last, nil) {
			return last, false, nil
		}
		if last.Final() {
			return last, true, nil
		}
		msg, err := stream.Recv()
		switch kind := errs.KindOf(err); {
		case err == nil:
			last = c.sawJob(msg)
		case errors.Is(err, io.EOF), kind == errs.Unavailable, kind == errs.NotLeader, kind == errs.Timeout:
			return last, true, nil
		default:
			return last, true, err
		}
	}
}

// JobFailures names what a load job did not bring into the cache. The masters
// keep up to MaxLoadPaths names of a job: how many there are is in its sums.
type JobFailures struct {
	c     *Client
	id    string
	list  string // of the master
	after uint64 // names of that list that were given
	given map[JobFailure]struct{}
}

// JobFailures returns the names of a load job. They are not safe for concurrent
// use.
func (c *Client) JobFailures(id string) *JobFailures {
	return &JobFailures{c: c, id: id, given: make(map[JobFailure]struct{})}
}

// Next returns names that were not given yet, in the order in which they came,
// and none when there are no more for the time being.
func (f *JobFailures) Next(ctx context.Context) ([]JobFailure, error) {
	for {
		var reply *api.JobFailuresReply
		err := f.c.masters.Call(ctx, "name failures of load job", f.id, func(ctx context.Context, cc *grpc.ClientConn) (err error) {
			reply, err = api.NewJobServiceClient(cc).JobFailures(ctx, &api.JobFailuresRequest{Id: f.id, List: f.list, After: f.after})
			return err
		})
		if err != nil {
			return nil, err
		}
		if reply.GetList() != f.list {
			f.list, f.after = reply.GetList(), 0
		}
		f.after += uint64(len(reply.GetFailures()))
		var fresh []JobFailure
		for _, in := range reply.GetFailures() {
			name := JobFailure{Path: string(in.GetPath()), Error: in.GetError(), LeftOut: in.GetLeftOut()}
			if _, again := f.given[name]; !again {
				f.given[name] = struct{}{}
				fresh = append(fresh, name)
			}
		}
		if len(fresh) > 0 || !reply.GetMore() {
			return fresh, nil
		}
	}
}
