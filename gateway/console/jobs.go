package console

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"

	"millrace/client"
	"millrace/gateway/document"
)

// load is the body of a request that starts a job.
type load struct {
	Paths       []string           `json:"paths,omitempty" jsonschema:"Files and directories. No character has a special meaning."`
	PathsBase64 []string           `json:"paths_base64,omitempty" jsonschema:"More paths, for those that are not UTF-8."`
	Globs       []string           `json:"globs,omitempty" jsonschema:"Patterns such as /tables/*.parquet."`
	Options     client.LoadOptions `json:"options,omitzero"`
	Every       string             `json:"every,omitempty" jsonschema:"A cron expression. The job is then the first of a schedule, which has its ID."`
	OnChange    bool               `json:"on_change,omitempty" jsonschema:"Makes a schedule that loads what a sync or an event finds new or changed."`
}

// started names a new job.
type started struct {
	ID string `json:"id"`
}

func (s *Server) submit(r *http.Request, l load) (started, error) {
	for _, encoded := range l.PathsBase64 {
		p, err := base64.StdEncoding.DecodeString(encoded)
		if err != nil {
			return started{}, invalid("paths_base64: %w", err)
		}
		l.Paths = append(l.Paths, string(p))
	}
	if len(l.Paths)+len(l.Globs) == 0 {
		return started{}, invalid("there is nothing to load: give paths or globs")
	}
	id, err := s.client.StartLoad(r.Context(), client.Load{Paths: l.Paths, Globs: l.Globs, Options: l.Options, Every: l.Every, OnChange: l.OnChange})
	return started{id}, err
}

func (s *Server) retry(r *http.Request) (started, error) {
	id, err := s.client.RetryJob(r.Context(), r.PathValue("id"))
	return started{id}, err
}

// failures is one page of what a job could not load.
type failures struct {
	Failures []document.Failure `json:"failures"`
	More     bool               `json:"more"`
}

func (s *Server) failures(r *http.Request) (failures, error) {
	page := failures{Failures: []document.Failure{}}
	skip, limit := number(r, "offset", 0), number(r, "limit", defaultPage)
	for names := s.client.JobFailures(r.PathValue("id")); ; {
		more, err := names.Next(r.Context())
		if err != nil || len(more) == 0 {
			return page, err
		}
		for _, f := range more[min(skip, len(more)):] {
			if page.More = len(page.Failures) == limit; page.More {
				return page, nil
			}
			page.Failures = append(page.Failures, document.FailureOf(f))
		}
		skip = max(skip-len(more), 0)
	}
}

// jobEvents sends the state of a job at once and at each change. After requestTime the
// stream just ends, and its reader connects again.
func (s *Server) jobEvents(w http.ResponseWriter, r *http.Request) error {
	begun := false
	for job, err := range s.client.WatchJob(r.Context(), r.PathValue("id")) {
		switch {
		case err == nil:
			begun = true
			writeEvent(w, "message", job)
		case !begun:
			return err
		case r.Context().Err() == nil:
			writeEvent(w, "problem", problemOf(err))
		}
	}
	return nil
}

// writeEvent ignores errors: when the reader has gone, the request's context ends.
func writeEvent(w http.ResponseWriter, name string, data any) {
	w.Header().Set("Content-Type", eventsType)
	w.Header().Set("X-Accel-Buffering", "no") // or nginx would hold events back
	fmt.Fprintf(w, "event: %s\ndata: ", name)
	_ = json.NewEncoder(w).Encode(data)
	fmt.Fprintln(w)
	_ = http.NewResponseController(w).Flush()
}
