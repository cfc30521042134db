package fuse

import (
	"context"
	"time"

	"millrace/fuse/internal/optrace"
	"millrace/internal/tracing"
)

// Event is a request of the kernel that a mount has answered.
type Event struct {
	Time           time.Time // when it arrived
	Took           time.Duration
	Op             string // one of Operations
	Path           string // in the namespace
	To             string // the new path of a rename
	Offset, Length int64  // the bytes that were read or written
	PID, UID       uint32 // of the calling thread; 0 if the kernel acts by itself
	Errno          string // such as "ENOENT"; empty for success
	Source         string // where the bytes came from, as docs/troubleshooting.md lists it
	Worker         string // the ID of the worker that answered, if one was asked
	TraceID        string // in OpenTelemetry, if the request was sampled
	// Lost counts the events that were dropped since the last one, because the caller
	// of Follow was too slow.
	Lost int64
}

// Operations returns the names that requests of the kernel have in events and metrics.
func Operations() []string { return optrace.Operations() }

// Follow calls each for every request that the mount at point answers, until ctx ends,
// the mount ends, or each fails. It calls attached once no request can be missed any more.
// Only root and the user of the mount's process may follow it.
func Follow(ctx context.Context, point string, attached func(), each func(*Event) error) error {
	return optrace.Subscribe(ctx, point, attached, func(e *optrace.Event) error { return each((*Event)(e)) })
}

// TraceTo makes the mount begin traces of opens and reads. Call it before Run.
func (m *Mount) TraceTo(t *tracing.Tracer) { m.tracer = t }
