package client

import (
	"context"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/leader"
	"millrace/internal/longcall"
)

// Synced is what a sync found, and who has heard of it.
type Synced struct {
	Path    string `json:"path"`
	Files   int64  `json:"files"` // that are there now
	Added   int64  `json:"added"`
	Changed int64  `json:"changed"`
	Removed int64  `json:"removed"`
	// Uncompared counts the files of which the leader had no earlier knowledge.
	Uncompared int64 `json:"uncompared"`
	// SinceSync says that all was compared with an earlier sync. Otherwise it was with
	// what the leader had in its cache, and more may have changed than is told.
	SinceSync bool `json:"since_sync"`

	// The first files of each kind, in byte order: 10,000 at most.
	AddedPaths   []string `json:"added_paths"`
	ChangedPaths []string `json:"changed_paths"`
	RemovedPaths []string `json:"removed_paths"`
	// Failures could not be listed.
	Failures []SyncFailure `json:"failures"`

	// Heard counts the mounts and gateways that acknowledged the invalidation, and Silent names
	// those that did not in time.
	Heard  int      `json:"heard"`
	Silent []string `json:"silent"`
	// SilentMasters did not say who is connected to them.
	SilentMasters []string `json:"silent_masters"`
}

// SyncFailure is something that a sync could not list.
type SyncFailure struct {
	Path   string `json:"path"`
	Reason string `json:"reason"`
}

// Sync has the file or tree at a path listed again. When it returns, neither this client
// nor the mounts and gateways that have acknowledged use metadata of it from before the
// call. Only ctx bounds how long the listing takes.
func (c *Client) Sync(ctx context.Context, p string) (Synced, error) {
	p, err := clean("sync", p)
	if err != nil {
		return Synced{}, err
	}
	var reply *api.SyncReply
	err = c.masters.Retry(ctx, leader.Always, func(ctx context.Context, cc *grpc.ClientConn) (err error) {
		ctx, stop := longcall.Follow(ctx, cc)
		defer stop()
		reply, err = api.NewNoticeServiceClient(cc).Sync(ctx, &api.SyncRequest{Path: []byte(p)})
		return err
	})
	if err != nil {
		return Synced{}, errs.WrapOnce(err, "sync", p)
	}
	c.invalidations.apply(reply.GetIndex(), Notice{Trees: []string{p}})
	return syncedOf(p, reply), nil
}

// ExpireOptions say what Expire covers.
type ExpireOptions struct {
	// Recursive covers all that is below the path, not only its own entry and listing.
	Recursive bool
}

// Expire makes this client's next lookup or listing of a path ask the under-store. Unlike Sync
// it lists nothing, leaves other clients alone, and needs only the right to read.
func (c *Client) Expire(ctx context.Context, p string, o ExpireOptions) error {
	p, err := clean("expire", p)
	if err != nil {
		return err
	}
	// The whole tree, since the next listing does not name the files that are gone.
	defer c.entries.invalidateTrees(p)
	return c.masters.Call(ctx, "expire", p, func(ctx context.Context, cc *grpc.ClientConn) error {
		_, err := api.NewNamespaceServiceClient(cc).Expire(ctx, &api.ExpireRequest{Path: []byte(p), Recursive: o.Recursive})
		return err
	})
}

func syncedOf(p string, r *api.SyncReply) Synced {
	s := Synced{
		Path: p, Files: r.GetFiles(), Uncompared: r.GetUncompared(), SinceSync: r.GetSinceSync(),
		Added: r.GetAdded().GetCount(), AddedPaths: pathTexts(r.GetAdded().GetPaths()),
		Changed: r.GetChanged().GetCount(), ChangedPaths: pathTexts(r.GetChanged().GetPaths()),
		Removed: r.GetRemoved().GetCount(), RemovedPaths: pathTexts(r.GetRemoved().GetPaths()),
		Failures: []SyncFailure{}, Silent: []string{}, SilentMasters: append([]string{}, r.GetSilentMasters()...),
	}
	for _, f := range r.GetFailures() {
		s.Failures = append(s.Failures, SyncFailure{Path: string(f.GetPath()), Reason: f.GetReason()})
	}
	for _, f := range r.GetFollowers() {
		if f.GetHeard() {
			s.Heard++
		} else {
			s.Silent = append(s.Silent, f.GetName())
		}
	}
	return s
}
