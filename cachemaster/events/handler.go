// Package events is the HTTP endpoint for event notifications of S3, as MinIO's webhook,
// Amazon SNS and EventBridge deliver them. It checks the sender (handler.go), reads the formats
// (parse.go) and confirms subscriptions (sns.go). What an event means for the namespace is
// the business of package cachemaster.
//
// Invariants:
//   - No body is read before the sender has shown the secret.
//   - Messages and records are decoded one at a time, and the first wrong one ends the request.
//   - Neither the secret nor the token of a subscription is logged or answered.
//   - Only the name of an event's object is used, so that neither order
//     nor repetition matters.
//   - 200 says that the events are committed. After 503 the sender is to try again.
//   - The only request that leaves is a confirmation to SNS, by HTTPS, and no redirect
//     is followed.
package events

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"

	"golang.org/x/sync/semaphore"
)

const (
	// maxBody bounds a request, in bytes: some 8,000 records.
	maxBody = 8 << 20
	// maxRequests bounds the requests whose bodies are in memory. Others wait.
	maxRequests = 16
)

// Event says that something happened to an object.
type Event struct {
	Bucket, Key string
	Removed     bool
}

// Sink commits events, and returns how many of them are about objects in the namespace.
type Sink func(ctx context.Context, events []Event) (matched int64, err error)

// Handler is the endpoint. It is safe for concurrent use.
type Handler struct {
	secret func() (string, error)
	sink   Sink
	sns    http.RoundTripper
	log    *slog.Logger
	turns  *semaphore.Weighted
}

// NewHandler makes the endpoint. secret is called for each request, so that it can be
// changed; "" says that events are off. sns carries the confirmations of subscriptions.
func NewHandler(secret func() (string, error), sink Sink, sns http.RoundTripper, log *slog.Logger) *Handler {
	return &Handler{secret: secret, sink: sink, sns: sns, log: log, turns: semaphore.NewWeighted(maxRequests)}
}

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !h.admit(w, r) || h.turns.Acquire(r.Context(), 1) != nil {
		return
	}
	defer h.turns.Release(1)
	d, err := parse(http.MaxBytesReader(w, r.Body, maxBody))
	if _, long := errors.AsType[*http.MaxBytesError](err); long {
		h.refuse(w, r, http.StatusRequestEntityTooLarge, fmt.Errorf("the body has more than %d MiB: send smaller batches", maxBody>>20))
		return
	}
	if err != nil {
		h.refuse(w, r, http.StatusBadRequest, err)
		return
	}
	matched, err := h.deliver(r.Context(), d)
	if err != nil {
		h.refuse(w, r, http.StatusServiceUnavailable, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = fmt.Fprintf(w, "{\"events\":%d,\"matched\":%d}\n", len(d.events), matched) // a sender that left sends again
}

// admit reports whether the sender knows the secret, and answers one that does not.
func (h *Handler) admit(w http.ResponseWriter, r *http.Request) bool {
	secret, err := h.secret()
	switch {
	case err != nil:
		h.log.WarnContext(r.Context(), "events are refused", "error", err)
		http.Error(w, "the master cannot read its secret: see its log", http.StatusServiceUnavailable)
	case secret == "":
		http.Error(w, "events are off: set master.events_secret_file", http.StatusNotFound)
	case !shows(r, secret):
		w.Header().Set("WWW-Authenticate", `Basic realm="millrace"`) // SNS sends its password only after this
		http.Error(w, "send the secret of master.events_secret_file as a bearer token or as a password", http.StatusUnauthorized)
	default:
		return true
	}
	return false
}

func shows(r *http.Request, secret string) bool {
	_, shown, basic := r.BasicAuth()
	if !basic {
		shown = r.Header.Get("Authorization")
		if scheme, token, _ := strings.Cut(shown, " "); strings.EqualFold(scheme, "Bearer") {
			shown = token
		}
	}
	got, want := sha256.Sum256([]byte(shown)), sha256.Sum256([]byte(secret))
	return subtle.ConstantTimeCompare(got[:], want[:]) == 1
}

func (h *Handler) deliver(ctx context.Context, d *delivery) (matched int64, err error) {
	if s := d.subscription; s != nil {
		if err := s.confirm(ctx, h.sns); err != nil {
			return 0, err
		}
		h.log.InfoContext(ctx, "confirmed a subscription of SNS", "topic", s.topic)
	}
	if len(d.events) == 0 {
		return 0, nil
	}
	return h.sink(ctx, d.events)
}

// refuse tells the log, too: senders seldom show an answer to anybody.
func (h *Handler) refuse(w http.ResponseWriter, r *http.Request, status int, err error) {
	h.log.WarnContext(r.Context(), "events are refused", "sender", r.RemoteAddr, "error", err)
	http.Error(w, err.Error(), status)
}
