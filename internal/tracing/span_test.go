package tracing

import "testing"

func TestOffAllocatesNothing(t *testing.T) {
	ctx, origin, name := t.Context(), &Origin{}, t.Name()
	if n := testing.AllocsPerRun(100, func() {
		ctx, shared := StartShared(ctx, name, origin)
		s := From(ctx).Child(name, Client)
		s.SetRange(name, 1<<20, 1<<20)
		s.Join(origin)
		s.Note(Cache)
		s.NoteWorker(name)
		s.End(nil)
		shared.End(nil)
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestSharedStepsCountOnlyForThoseWhoJoin(t *testing.T) {
	tracer := &Tracer{Export: func(r Record) { t.Errorf("%s was exported with a share of 0", r.Name) }}
	starter, waiter := tracer.Begin(ID{Trace: tracer.Sample()}, "starter", Server), tracer.Begin(ID{}, "waiter", Server)
	var origin Origin
	ctx, _ := StartShared(With(t.Context(), starter), "fetch", &origin)
	waiter.Join(&origin)
	From(ctx).Child("request", Client).Note(Peer | UnderStore)
	for span, want := range map[*Span]string{starter: "", waiter: "peer,under-store"} {
		if got, _ := span.Sources(); got.String() != want {
			t.Errorf("%s has %q, want %q", span.record.Name, got, want)
		}
		span.End(nil)
	}
}
