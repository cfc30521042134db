package console

import (
	"context"
	"net/http"

	"millrace/client"
)

// limits is the body of a request that changes a job or a schedule.
type limits struct {
	Bandwidth   *int64 `json:"bandwidth,omitempty" jsonschema:"Bytes per second; 0 is no limit. If it is absent, it stays."`
	Concurrency *int64 `json:"concurrency,omitempty" jsonschema:"Small files or blocks at a time; 0 is no limit. If it is absent, it stays."`
}

func (s *Server) setLimits(r *http.Request, l limits) (limits, error) {
	return l, s.client.SetJob(r.Context(), r.PathValue("id"), client.JobLimits(l))
}

// removedSchedule names the last job of a schedule, which goes on if it is under way.
type removedSchedule struct {
	LastJob string `json:"last_job"`
}

func (s *Server) removeSchedule(ctx context.Context, id string) (removedSchedule, error) {
	last, err := s.client.RemoveSchedule(ctx, id)
	return removedSchedule{last}, err
}
