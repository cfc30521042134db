// Package otlp sends the spans of package tracing to an OpenTelemetry collector. It is the
// only package that links OpenTelemetry.
//
// Invariants:
//   - A collector that is slow or down costs spans, and never delays a read.
//   - All processes widen the short IDs of the data plane alike, so their spans form one tree.
package otlp

import (
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"strconv"
	"time"
	"unicode/utf8"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"millrace/internal/tracing"
)

const (
	sendEvery   = time.Second
	stopTimeout = 2 * time.Second // for the last spans
)

// Start returns the tracer of a service. stop sends the remaining spans and ends the sending.
func Start(ctx context.Context, cfg Config, service, version string, log *slog.Logger) (t *tracing.Tracer, stop func(), err error) {
	ctx = context.WithoutCancel(ctx)
	endpoint, err := cfg.url()
	if err != nil {
		return nil, nil, err
	}
	who, err := resource.New(ctx, resource.WithHost(), resource.WithProcessPID(),
		resource.WithAttributes(attribute.String("service.name", service), attribute.String("service.version", version)),
		resource.WithFromEnv())
	if err != nil && !errors.Is(err, resource.ErrPartialResource) {
		return nil, nil, err
	}
	exporter, err := otlptracehttp.New(ctx, otlptracehttp.WithEndpointURL(endpoint))
	if err != nil {
		return nil, nil, err
	}
	provider := sdktrace.NewTracerProvider(
		sdktrace.WithBatcher(logged{exporter, log}, sdktrace.WithBatchTimeout(sendEvery)),
		sdktrace.WithResource(who), sdktrace.WithSampler(sdktrace.AlwaysSample()), sdktrace.WithIDGenerator(givenIDs{}))
	to := provider.Tracer("millrace")
	stop = func() {
		ctx, cancel := context.WithTimeout(ctx, stopTimeout)
		defer cancel()
		if err := provider.Shutdown(ctx); err != nil {
			log.WarnContext(ctx, "the last traces were not sent", "error", err)
		}
	}
	return &tracing.Tracer{Share: cfg.SampleShare, Export: func(r tracing.Record) { export(ctx, to, r) }}, stop, nil
}

// export repeats a finished span to OpenTelemetry, with its own times and IDs.
func export(ctx context.Context, to trace.Tracer, r tracing.Record) {
	if r.Parent != 0 {
		parent := trace.SpanContextConfig{TraceFlags: trace.FlagsSampled, Remote: r.Kind == tracing.Server}
		parent.TraceID, parent.SpanID = widen(tracing.ID{Trace: r.ID.Trace, Span: r.Parent})
		ctx = trace.ContextWithSpanContext(ctx, trace.NewSpanContext(parent))
	}
	kinds := [...]trace.SpanKind{tracing.Internal: trace.SpanKindInternal, tracing.Client: trace.SpanKindClient, tracing.Server: trace.SpanKindServer}
	_, span := to.Start(context.WithValue(ctx, givenIDs{}, r.ID), r.Name, trace.WithTimestamp(r.Start), trace.WithSpanKind(kinds[r.Kind]))
	for _, a := range r.Attrs {
		if a.Value.Kind() == slog.KindInt64 {
			span.SetAttributes(attribute.Int64(a.Key, a.Value.Int64()))
		} else {
			span.SetAttributes(attribute.String(a.Key, validText(a.Value.String())))
		}
	}
	if r.Err != nil {
		span.SetStatus(codes.Error, validText(r.Err.Error()))
	}
	span.End(trace.WithTimestamp(r.End))
}

// validText quotes what is not UTF-8. One such name would make a whole batch fail.
func validText(s string) string {
	if utf8.ValidString(s) {
		return s
	}
	return strconv.Quote(s)
}

// widen pads a trace ID with zeros, as W3C Trace Context says for shorter IDs.
func widen(id tracing.ID) (t trace.TraceID, s trace.SpanID) {
	binary.BigEndian.PutUint64(t[8:], id.Trace)
	binary.BigEndian.PutUint64(s[:], id.Trace<<32|uint64(id.Span))
	return t, s
}

// givenIDs is an ID generator that takes IDs from the context, in which it is their key.
type givenIDs struct{}

func (g givenIDs) NewIDs(ctx context.Context) (trace.TraceID, trace.SpanID) {
	return widen(ctx.Value(g).(tracing.ID))
}

func (g givenIDs) NewSpanID(ctx context.Context, _ trace.TraceID) trace.SpanID {
	_, id := g.NewIDs(ctx)
	return id
}

// logged reports failures to our log. OpenTelemetry would print them in its own format.
type logged struct {
	sdktrace.SpanExporter

	log *slog.Logger
}

func (l logged) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	if err := l.SpanExporter.ExportSpans(ctx, spans); err != nil {
		l.log.WarnContext(ctx, "traces were dropped: check tracing.endpoint and the collector", "error", err)
	}
	return nil
}
