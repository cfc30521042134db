// Package tracing follows one operation through the processes that serve it: how long
// each step took, and where the bytes came from. A Span is one step, and travels in a
// context. Package otlp sends finished spans to OpenTelemetry; this package needs only the
// standard library, so the SDK links no exporter.
//
// Invariants:
//   - A nil *Span and a nil *Tracer are valid. An operation that nobody follows has a nil
//     span, for which no function here allocates, locks or reads the clock.
//   - Whoever begins an operation decides whether it is exported. A span with the trace
//     ID 0 is not, and only collects sources.
package tracing
