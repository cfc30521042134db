package console

import (
	"context"
	"errors"
	"net/http"

	"millrace/client"
	"millrace/gateway/document"
)

// flush answers 200 only if the under-store has everything.
func (s *Server) flush(ctx context.Context, path string) (document.Flush, error) {
	err := s.client.Flush(ctx, path, client.FlushOptions{})
	if _, ok := errors.AsType[*client.FlushError](err); ok {
		err = statusError{err, http.StatusConflict}
	}
	return document.FlushOf(path, client.FlushProgress{}, err), err
}

func (s *Server) pending(r *http.Request) (document.PendingPage, error) {
	query := r.URL.Query()
	return document.ListPending(r.Context(), s.client, pathOf(r), query.Get("after"), query.Get("failed") == "true")
}

func (s *Server) discardPending(r *http.Request) (document.Discarded, error) {
	return document.Discard(r.Context(), s.client, pathOf(r), r.URL.Query().Get("all") == "true")
}
