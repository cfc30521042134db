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

// Activity is what the cluster has read and written lately.
type Activity struct {
	StepMillis int64          `json:"step_ms"`
	Steps      []ActivityStep `json:"steps"` // oldest first, without gaps; the last one is not over
	// ReadLatency and UFSLatency are those of all steps together.
	ReadLatency Percentiles `json:"read_latency"`
	UFSLatency  Percentiles `json:"ufs_latency"`
	// Since is when the leader was started: it knows nothing earlier. Steps before LeaderSince
	// may lack what clients read from local files. Until is its time now.
	Since       time.Time        `json:"since,omitzero"`
	LeaderSince time.Time        `json:"leader_since,omitzero"`
	Until       time.Time        `json:"until,omitzero"`
	Workers     []WorkerActivity `json:"workers,omitempty"` // the live ones, by ID, if they were asked for
}

// Percentiles describe how long Count requests took, in microseconds.
type Percentiles struct {
	Count int64 `json:"count"`
	P50   int64 `json:"p50_us"`
	P90   int64 `json:"p90_us"`
	P99   int64 `json:"p99_us"`
}

// WorkerActivity is the traffic of one worker.
type WorkerActivity struct {
	ID           string       `json:"id"`
	UptimeMillis int64        `json:"uptime_ms"`
	Total        ActivityStep `json:"total"`  // since its start
	Recent       ActivityStep `json:"recent"` // in the last RecentMillis, which are about 15 to 30 s
	RecentMillis int64        `json:"recent_ms"`
}

// ActivityStep is what was read and written in some time.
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
	// RemoteBytes went to readers from workers on other hosts, and UFSBytesForRemote is what these fetched
	// for that. The difference was in other hosts' caches and replicas.
	RemoteBytes       int64 `json:"remote_bytes"`
	UFSBytesForRemote int64 `json:"ufs_bytes_for_remote"`

	BytesWritten   int64 `json:"bytes_written"` // by writers and copy jobs
	EvictedBytes   int64 `json:"evicted_bytes"`
	Commits        int64 `json:"commits"`       // closes and fsyncs that stored a file
	ReadErrors     int64 `json:"read_errors"`   // reads that a worker failed; another may have served them
	CommitErrors   int64 `json:"commit_errors"` // writes, closes and fsyncs that failed
	ChecksumErrors int64 `json:"checksum_errors"`
	// ReadLatency is the time that workers took for a read, and UFSLatency the time until
	// the first byte of an under-store.
	ReadLatency Percentiles `json:"read_latency"`
	UFSLatency  Percentiles `json:"ufs_latency"`
}

// ActivityOptions say what ActivityWith returns.
type ActivityOptions struct {
	Period  time.Duration // at most 24 hours; 0: 15 minutes
	Workers bool
}

// Activity returns what was read and written in the last 15 minutes.
func (c *Client) Activity(ctx context.Context) (Activity, error) {
	return c.ActivityWith(ctx, ActivityOptions{})
}

// ActivityWith is Activity with options.
func (c *Client) ActivityWith(ctx context.Context, o ActivityOptions) (Activity, error) {
	var reply *api.ActivityReply
	err := c.masters.Call(ctx, "ask for the activity", "", func(ctx context.Context, cc *grpc.ClientConn) (err error) {
		reply, err = api.NewOverviewServiceClient(cc).Activity(ctx, &api.ActivityRequest{PeriodMs: o.Period.Milliseconds(), Workers: o.Workers})
		return err
	})
	out := Activity{
		StepMillis: reply.GetStepMs(), ReadLatency: percentilesOf(reply.GetReadLatency()), UFSLatency: percentilesOf(reply.GetUfsLatency()),
		Since: timeOrZero(reply.GetSinceMs()), LeaderSince: timeOrZero(reply.GetLeaderSinceMs()), Until: timeOrZero(reply.GetUntilMs()),
	}
	for _, w := range reply.GetWorkers() {
		out.Workers = append(out.Workers, WorkerActivity{w.GetWorkerId(), w.GetUptimeMs(), stepOf(w.GetTotal()), stepOf(w.GetRecent()), w.GetRecentMs()})
	}
	for _, s := range reply.GetSteps() {
		out.Steps = append(out.Steps, stepOf(s))
	}
	return out, err
}

func stepOf(s *api.ActivityStep) ActivityStep {
	missed := s.GetUfsBytesForReads()
	return ActivityStep{
		Start: timeOrZero(s.GetStartMs()), BytesServed: s.GetBytesServed(), BytesHit: max(s.GetBytesServed()-missed, 0),
		UFSBytesRead: s.GetUfsBytesRead(), UFSBytesForReads: missed, RemoteBytes: s.GetRemoteBytes(), UFSBytesForRemote: s.GetUfsBytesForRemote(),
		BytesWritten: s.GetBytesWritten(), EvictedBytes: s.GetEvictedBytes(), Commits: s.GetCommits(),
		ReadErrors: s.GetReadErrors(), CommitErrors: s.GetCommitErrors(), ChecksumErrors: s.GetChecksumErrors(),
		ReadLatency: percentilesOf(s.GetReadLatency()), UFSLatency: percentilesOf(s.GetUfsLatency()),
	}
}

func percentilesOf(p *api.Percentiles) Percentiles {
	return Percentiles{p.GetCount(), p.GetP50Us(), p.GetP90Us(), p.GetP99Us()}
}

// MountPlace says where a FUSE mount is, and which path of the namespace it shows.
type MountPlace struct{ Host, Point, Path string }

// ReaderStatus is a process that reads from the cluster.
type ReaderStatus struct {
	Kind             string `json:"kind"` // "mount", "gateway" or "program"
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
	all, err := c.listReaders(ctx, &api.ListReadersRequest{})
	if err != nil {
		return nil, err
	}
	return readersOf(all), nil
}

func (c *Client) listReaders(ctx context.Context, r *api.ListReadersRequest) ([]*api.Reader, error) {
	var first *api.ListReadersReply
	err := c.masters.Call(ctx, "list readers", "", func(ctx context.Context, cc *grpc.ClientConn) (err error) {
		first, err = api.NewOverviewServiceClient(cc).ListReaders(ctx, r)
		return err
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
			_ = c.masters.At(ctx, addr, func(ctx context.Context, cc *grpc.ClientConn) error { // its readers turn to another
				reply, err := api.NewOverviewServiceClient(cc).ListReaders(ctx, r)
				others[i] = reply.GetReaders()
				return err
			})
		})
	}
	asking.Wait()
	return append(slices.Concat(others...), first.GetReaders()...), nil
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
	err = c.masters.CallLong(ctx, c.cfg.CallTimeout.Std(), op, p, func(ctx context.Context, cc grpc.ClientConnInterface) (err error) {
		reply, err = api.NewOverviewServiceClient(cc).CachedAt(ctx, &api.CachedAtRequest{Path: []byte(p)})
		return err
	})
	out := Cached{Workers: []WorkerShare{}, Partial: reply.GetPartial()}
	for _, w := range reply.GetWorkers() {
		out.Workers = append(out.Workers, WorkerShare{w.GetWorkerId(), w.GetFiles(), w.GetBytes()})
	}
	return out, err
}
