package blockio

import (
	"context"
	"errors"

	"millrace/internal/errs"
	"millrace/internal/tracing"
)

// Optional flags by which a client learns where the bytes of a request came from.
const (
	flagExplain  uint32 = 1 << 8 // in a request: END is to name the sources
	sourcesShift        = 9      // in END: the position of wireSources
	wireSources         = tracing.Cache | tracing.Peer | tracing.UnderStore
)

// traceable reports whether the op brings bytes of a file, or a descriptor for them.
func (o op) traceable() bool {
	return o == opRead || o == opReadV || o == opOpenRead || o == opFD || o == opOpenFD
}

// do is exchange that continues the trace of ctx, if there is one.
func (c *Conn) do(ctx context.Context, op string, k *call, head *header, payload []byte) error {
	var parent *tracing.Span
	if head.Op.traceable() {
		parent = tracing.From(ctx)
	}
	if parent == nil {
		return c.exchange(ctx, op, k, head, payload)
	}
	span := parent.Child("request "+head.Op.name(), tracing.Client)
	span.SetText("server.address", c.addr)
	span.SetText("millrace.worker", string(c.hello.WorkerID))
	head.Flags |= flagExplain
	head.TraceID, head.SpanID = span.ID().Trace, span.ID().Span
	if err := c.exchange(ctx, op, k, head, payload); err != nil {
		span.End(err)
		return err
	}
	if !k.end.Failed {
		from := tracing.Sources(k.endFlags>>sourcesShift) & wireSources
		if from == 0 {
			from = tracing.Worker
		}
		span.Note(from)
		span.NoteWorker(string(c.hello.WorkerID))
	}
	endSpan(span, k.end.err(op, c.addr))
	return nil
}

// endSpan ends the span of a request. "Not cached" and a declined replica are normal answers, not failures.
func endSpan(span *tracing.Span, err error) {
	if errors.Is(err, errs.NotCached) || errors.Is(err, errs.NoSpace) {
		span.SetText("millrace.answer", "not cached")
		err = nil
	}
	span.End(err)
}

// beginTrace starts the request's span if the client asks for one, and returns the parent
// of the request's context.
func (r *request) beginTrace(ctx context.Context) context.Context {
	h := &r.head
	if h.Flags&flagExplain == 0 || !h.Op.traceable() {
		return ctx
	}
	// Fetches outlive their requests and go on asking the context for values. So a context
	// with a span must serve no other request, before or after this one.
	r.ctx = &requestContext{single: true}
	r.span = r.conn.srv.cfg.Tracer.Begin(tracing.ID{Trace: h.TraceID, Span: h.SpanID}, "serve "+h.Op.name(), tracing.Server)
	return tracing.With(ctx, r.span)
}

// sources says where the bytes of a traced request came from: the cache, unless it had to
// wait for some.
func (r *request) sources() tracing.Sources {
	from, _ := r.span.Sources()
	if from &= tracing.Peer | tracing.UnderStore; from == 0 {
		return tracing.Cache
	}
	return from
}

// endFlags returns the flags of the request's END.
func (r *request) endFlags() uint32 {
	if r.span == nil {
		return 0
	}
	return uint32(r.sources()) << sourcesShift
}

// endTrace ends the request's span, if it has one.
func (r *request) endTrace(err error) {
	if r.span == nil {
		return
	}
	if err == nil {
		r.span.SetText("millrace.source", r.sources().String())
	}
	endSpan(r.span, err)
}
