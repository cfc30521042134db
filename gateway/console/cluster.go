package console

import (
	"context"
	"net/http"
	"time"

	"millrace/client"
	"millrace/gateway/health"
)

// session describes the caller as the masters see it.
type session struct {
	client.Caller

	Security string `json:"security" jsonschema:"The mode of the master that answers: off, permissive or required."`
	Version  string `json:"version" jsonschema:"The version of that master."`
}

func (s *Server) session(ctx context.Context) (session, error) {
	who, err := s.client.WhoAmI(ctx)
	return session{Caller: who, Security: s.security.Mode(), Version: s.cluster.Client.Version}, err
}

func (s *Server) workers(ctx context.Context) ([]client.WorkerStatus, error) {
	st, err := s.client.Status(ctx)
	if err != nil {
		return nil, err
	}
	return st.Workers, nil
}

func (s *Server) activity(r *http.Request) (client.Activity, error) {
	return s.client.ActivityWith(r.Context(), client.ActivityOptions{
		Period: time.Duration(number(r, "minutes", 0)) * time.Minute, Workers: r.URL.Query().Get("workers") == "true",
	})
}

func (s *Server) health(r *http.Request) (health.Findings, error) {
	// The checks continue after a refusal, and would show addresses to an unauthenticated caller.
	if s.security.On() {
		if _, err := s.client.Status(r.Context()); err != nil {
			return nil, err
		}
	}
	c := s.cluster
	c.Probe = r.URL.Query().Get("probe") == "true"
	found, _ := c.Check(r.Context())
	return found, nil
}
