package client

import (
	"context"
	"crypto/rand"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
)

// Schedule is a load that is done again and again, by one job at a time.
type Schedule struct {
	ID        string      `json:"id"`
	Paths     []string    `json:"paths"` // as in Job, like the next two
	ListPaths int64       `json:"list_paths,omitempty"`
	Options   LoadOptions `json:"options,omitzero"`
	Every     string      `json:"every"`         // its interval; empty without one
	OnChange  bool        `json:"on_change"`     // it also runs when its files change
	Next      time.Time   `json:"next,omitzero"` // by Every
	LastJob   string      `json:"last_job"`
	Owner     string      `json:"owner,omitempty"` // as in Job
	// Stopped says why it starts no jobs: its owner has lost a grant. Empty: it does.
	Stopped string `json:"stopped,omitempty"`
	// Copy is nil for a load.
	Copy *CopySpec `json:"copy,omitempty"`
	// Snapshot is nil unless it makes snapshots or a clone.
	Snapshot *SnapshotSpec `json:"snapshot,omitempty"`
}

// Schedules returns the loads that are done again and again, oldest first.
func (c *Client) Schedules(ctx context.Context) ([]Schedule, error) {
	out := []Schedule{}
	err := c.masters.Call(ctx, "list schedules", "", func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewJobServiceClient(cc).ListSchedules(ctx, &api.ListSchedulesRequest{})
		for _, in := range reply.GetSchedules() {
			s := Schedule{
				ID: in.GetId(), Paths: []string{}, ListPaths: in.GetListPaths(), Options: loadOptionsOf(in.GetOptions()),
				Every: in.GetEvery(), OnChange: in.GetOnChange(), LastJob: in.GetLastJob(), Next: timeOrZero(in.GetNextMs()),
				Owner: in.GetOwner(), Stopped: in.GetStopped(), Copy: copySpecOf(in.GetCopy()), Snapshot: snapshotSpecOf(in.GetSnapshot()),
			}
			for _, p := range in.GetPaths() {
				s.Paths = append(s.Paths, string(p))
			}
			out = append(out, s)
		}
		return err
	})
	return out, err
}

// RemoveSchedule ends a schedule, and returns the ID of its last job, which goes on if it
// is under way.
func (c *Client) RemoveSchedule(ctx context.Context, id string) (lastJob string, err error) {
	r := &api.RemoveScheduleRequest{Id: id, IdempotencyKey: rand.Text()}
	err = c.masters.Call(ctx, "remove schedule", id, func(ctx context.Context, cc *grpc.ClientConn) error {
		reply, err := api.NewJobServiceClient(cc).RemoveSchedule(ctx, r)
		lastJob = reply.GetLastJob()
		return err
	})
	return lastJob, err
}
