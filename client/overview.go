package client

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
)

// Activity is what the cluster has read in the last 15 minutes.
type Activity struct {
	StepMillis int64          `json:"step_ms"`
	Steps      []ActivityStep `json:"steps"` // oldest first, without gaps; the last one is not over
}

// ActivityStep is what was read in a few seconds.
type ActivityStep struct {
	Start time.Time `json:"start"`
	// BytesServed went to readers. A file that the kernel reads by itself counts with its
	// whole length each time that it is opened.
	BytesServed int64 `json:"bytes_served"`
	// BytesHit is BytesServed less UFSBytesForReads, and at least 0. Read-ahead may fetch in
	// one step what is served in the next: for several steps, subtract the sums.
	BytesHit int64 `json:"bytes_hit"`
	// UFSBytesRead came from under-stores, for readers and for load jobs.
	UFSBytesRead int64 `json:"ufs_bytes_read"`
	// UFSBytesForReads is the part of those for readers, read-ahead included.
	UFSBytesForReads int64 `json:"ufs_bytes_for_reads"`
}

// Activity returns what was read lately.
func (c *Client) Activity(ctx context.Context) (Activity, error) {
	var reply *api.ActivityReply
	err := c.masters.call(ctx, "ask for the activity", "", func(ctx context.Context, cc *grpc.ClientConn) (err error) {
		reply, err = api.NewOverviewServiceClient(cc).Activity(ctx, &api.ActivityRequest{})
		return explainUnknown(ctx, cc, err)
	})
	out := Activity{StepMillis: reply.GetStepMs()}
	for _, s := range reply.GetSteps() {
		out.Steps = append(out.Steps, stepOf(s))
	}
	return out, err
}

func stepOf(s *api.ActivityStep) ActivityStep {
	missed := (&api.Counters{UfsBytesRead: s.GetUfsBytesRead(), UfsBytesForReads: s.UfsBytesForReads}).FetchedForReads()
	return ActivityStep{
		Start: timeOrZero(s.GetStartMs()), BytesServed: s.GetBytesServed(), BytesHit: max(s.GetBytesServed()-missed, 0),
		UFSBytesRead: s.GetUfsBytesRead(), UFSBytesForReads: missed,
	}
}

// MountPlace says where a FUSE mount is, and which path of the namespace it shows.
type MountPlace struct{ Host, Point, Path string }

// ReaderStatus is a process that reads from the cluster.
type ReaderStatus struct {
	Kind             string `json:"kind"` // "mount", "gateway" or "program"; an older mount is a program
	Host             string `json:"host"`
	At               string `json:"at"`   // the mount point, or the gateway's socket
	Path             string `json:"path"` // of the namespace, which a mount shows
	Version          string `json:"version"`
	OpensPassthrough int64  `json:"opens_passthrough"`
	OpensCopy        int64  `json:"opens_copy"`
}

// Readers returns the mounts, gateways and programs that were heard of in the last 30 s,
// by host. Each reports to one master, so all are asked; one that is silent is left out.
func (c *Client) Readers(ctx context.Context) ([]ReaderStatus, error) {
	var first *api.ListReadersReply
	err := c.masters.call(ctx, "list readers", "", func(ctx context.Context, cc *grpc.ClientConn) (err error) {
		first, err = api.NewOverviewServiceClient(cc).ListReaders(ctx, &api.ListReadersRequest{})
		return explainUnknown(ctx, cc, err)
	})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	var asking sync.WaitGroup
	others := make([][]*api.Reader, len(first.GetOtherMasters()))
	for i, addr := range first.GetOtherMasters() {
		asking.Go(func() {
			_ = c.masters.at(ctx, addr, func(ctx context.Context, cc *grpc.ClientConn) error { // its readers turn to another
				reply, err := api.NewOverviewServiceClient(cc).ListReaders(ctx, &api.ListReadersRequest{})
				others[i] = reply.GetReaders()
				return err
			})
		})
	}
	asking.Wait()
	return readersOf(append(slices.Concat(others...), first.GetReaders()...)), nil
}

// readersOf converts the latest report of each reader.
func readersOf(all []*api.Reader) []ReaderStatus {
	slices.SortFunc(all, func(a, b *api.Reader) int {
		return cmp.Or(cmp.Compare(a.GetId(), b.GetId()), cmp.Compare(a.GetSilentMs(), b.GetSilentMs()))
	})
	out := []ReaderStatus{}
	for _, r := range slices.CompactFunc(all, func(a, b *api.Reader) bool { return a.GetId() == b.GetId() }) {
		out = append(out, ReaderStatus{
			Kind: r.GetKind(), Host: r.GetHost(), At: string(r.GetAt()), Path: string(r.GetPath()), Version: r.GetVersion(),
			OpensPassthrough: r.GetOpensPassthrough(), OpensCopy: r.GetOpensCopy(),
		})
	}
	slices.SortStableFunc(out, func(a, b ReaderStatus) int { return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.At, b.At)) })
	return out
}

// Cached says which workers have something at and below a path.
type Cached struct {
	Workers []WorkerShare `json:"workers"`
	Partial bool          `json:"partial"` // a worker did not answer
}

// WorkerShare is what one worker has cached of a path.
type WorkerShare struct {
	Worker string `json:"worker"`
	Files  int64  `json:"files"`
	Bytes  int64  `json:"bytes"`
}

// CachedAt asks the workers what they have at and below a path. Unlike Usage, it lists
// no under-store, and so includes copies and versions that are gone.
func (c *Client) CachedAt(ctx context.Context, p string) (Cached, error) {
	const op = "ask what is cached at"
	p, err := clean(op, p)
	if err != nil {
		return Cached{}, err
	}
	var reply *api.CachedAtReply
	err = c.masters.call(ctx, op, p, func(ctx context.Context, cc *grpc.ClientConn) (err error) {
		reply, err = api.NewOverviewServiceClient(cc).CachedAt(ctx, &api.CachedAtRequest{Path: []byte(p)})
		return explainUnknown(ctx, cc, err)
	})
	out := Cached{Workers: []WorkerShare{}, Partial: reply.GetPartial()}
	for _, w := range reply.GetWorkers() {
		out.Workers = append(out.Workers, WorkerShare{w.GetWorkerId(), w.GetFiles(), w.GetBytes()})
	}
	return out, err
}
