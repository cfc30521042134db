package tracing

import (
	"context"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// Kind says whether a span is one side of a request between processes.
type Kind int

// The kinds.
const (
	Internal Kind = iota
	Client
	Server
)

// ID names a span, in as many bits as a frame of the data plane has for it.
type ID struct {
	Trace uint64 // 0: the span is not exported
	Span  uint32
}

// Record is a finished span.
type Record struct {
	ID         ID
	Parent     uint32 // 0 for the first span of a trace
	Name       string
	Kind       Kind
	Start, End time.Time
	Attrs      []slog.Attr
	Err        error
}

// Tracer begins the spans of one role.
type Tracer struct {
	// Share is the part of all operations that Sample chooses, from 0 to 1.
	Share float64
	// Export takes finished spans. It is called concurrently and must not block.
	Export func(Record)
}

// Sample returns a new trace ID if the next operation is to be exported, else 0.
func (t *Tracer) Sample() uint64 {
	if t == nil || rand.Float64() >= t.Share {
		return 0
	}
	return 1 + rand.Uint64N(math.MaxUint64)
}

// Begin starts this role's first span of an operation. parent is the span of another
// process, or has only the result of Sample. The span of a nil Tracer is not exported,
// but still passes the trace on.
func (t *Tracer) Begin(parent ID, name string, kind Kind) *Span {
	return t.begin(parent, name, kind, &Origin{})
}

func (t *Tracer) begin(parent ID, name string, kind Kind, origin *Origin) *Span {
	id := ID{Trace: parent.Trace, Span: 1 + rand.Uint32N(math.MaxUint32)}
	return &Span{tracer: t, origin: origin, record: Record{ID: id, Parent: parent.Span, Name: name, Kind: kind, Start: time.Now()}}
}

// Span is one step of an operation. Only its owner calls End and the Set methods; the
// other methods are safe for concurrent use.
type Span struct {
	tracer *Tracer
	origin *Origin // shared with its children
	record Record

	mu     sync.Mutex
	joined []*Origin // at most one for each page of a read
}

// spanKey is the key under which a context has its *Span.
type spanKey struct{}

// With returns a context that carries s.
func With(ctx context.Context, s *Span) context.Context { return context.WithValue(ctx, spanKey{}, s) }

// From returns the span of a context, or nil.
func From(ctx context.Context) *Span {
	s, _ := ctx.Value(spanKey{}).(*Span)
	return s
}

// Child starts a step within s, whose sources are those of s.
func (s *Span) Child(name string, kind Kind) *Span {
	if s == nil {
		return nil
	}
	return s.tracer.begin(s.record.ID, name, kind, s.origin)
}

// StartShared starts a step that several operations may wait for, such as a fetch. Its
// sources go to origin, and count only for the spans that Join that.
func StartShared(ctx context.Context, name string, origin *Origin) (context.Context, *Span) {
	parent := From(ctx)
	if parent == nil {
		return ctx, nil
	}
	s := parent.tracer.begin(parent.record.ID, name, Internal, origin)
	return With(ctx, s), s
}

// Join makes the sources of a shared step count for s, including those that it adds later.
func (s *Span) Join(o *Origin) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.joined, o) {
		s.joined = append(s.joined, o)
	}
}

// ID returns what another process needs to continue the trace; zero if it is not exported.
func (s *Span) ID() ID {
	if s == nil || s.record.ID.Trace == 0 {
		return ID{}
	}
	return s.record.ID
}

// Note adds sources of the operation's bytes.
func (s *Span) Note(from Sources) {
	if s != nil {
		s.origin.Add(from)
	}
}

// NoteWorker notes the ID of a worker that answered.
func (s *Span) NoteWorker(id string) {
	if s != nil {
		s.origin.worker.Store(new(id))
	}
}

// Sources returns where the bytes have come from so far, and the worker that answered last.
func (s *Span) Sources() (from Sources, worker string) {
	if s == nil {
		return 0, ""
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	bits := s.origin.sources.Load()
	for _, o := range s.joined {
		bits |= o.sources.Load()
	}
	if id := s.origin.worker.Load(); id != nil {
		worker = *id
	}
	return Sources(bits), worker
}

func (s *Span) exported() bool { return s != nil && s.tracer != nil && s.record.ID.Trace != 0 }

// SetText adds an attribute, unless the value is empty.
func (s *Span) SetText(key, value string) {
	if s.exported() && value != "" {
		s.record.Attrs = append(s.record.Attrs, slog.String(key, value))
	}
}

// SetInt adds an attribute.
func (s *Span) SetInt(key string, value int64) {
	if s.exported() {
		s.record.Attrs = append(s.record.Attrs, slog.Int64(key, value))
	}
}

// SetRange adds the attributes that say which bytes the step is about.
func (s *Span) SetRange(path string, offset, length int64) {
	s.SetText("file.path", path)
	s.SetInt("millrace.offset", offset)
	s.SetInt("millrace.length", length)
}

// End finishes the step. err is why it failed, or nil.
func (s *Span) End(err error) {
	if s.exported() {
		r := s.record
		r.End, r.Err = time.Now(), err
		s.tracer.Export(r)
	}
}
