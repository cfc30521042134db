package optrace

import (
	"encoding/gob"
	"log/slog"
	"net"
	"testing"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/internal/testenv"
	"millrace/internal/tracing"
)

// idleFS answers at once, so that only the observer's own work remains.
type idleFS struct{ gofuse.RawFileSystem }

func (idleFS) Read(<-chan struct{}, *gofuse.ReadIn, []byte) (gofuse.ReadResult, gofuse.Status) {
	return nil, gofuse.OK
}

func (idleFS) Open(_ <-chan struct{}, _ *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	out.OpenFlags = gofuse.FOPEN_PASSTHROUGH
	return gofuse.OK
}

func observeIdle(tracer *tracing.Tracer) *Observer {
	return New(idleFS{}, func(uint64) string { return "/" }, new(Spans), tracer)
}

func TestObserverAllocatesNothing(t *testing.T) {
	for _, tracer := range []*tracing.Tracer{nil, {Share: 0}} {
		o, in := observeIdle(tracer), &gofuse.ReadIn{}
		if n := testing.AllocsPerRun(500, func() { o.Read(nil, in, nil) }); n != 0 {
			t.Errorf("%v allocations with the tracer %v", n, tracer)
		}
	}
}

func BenchmarkObserver(b *testing.B) {
	o, in := observeIdle(nil), &gofuse.ReadIn{}
	for b.Loop() {
		o.Read(nil, in, nil)
	}
}

func TestSlowFollowerLosesEventsAndIsTold(t *testing.T) {
	o := observeIdle(nil)
	defer o.subscribers.serve(t.Context(), slog.New(slog.DiscardHandler))() // with subscribers that are stuck
	attach := func() (stream *gob.Decoder, refusal string) {
		conn, err := net.Dial("unix", o.subscribers.socket)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		stream = gob.NewDecoder(conn)
		if err := stream.Decode(&refusal); err != nil {
			t.Fatal(err)
		}
		return stream, refusal
	}
	stream, _ := attach()
	for n := 2; n <= maxSubscribers+1; n++ {
		if _, refusal := attach(); (refusal != "") != (n > maxSubscribers) {
			t.Fatalf("subscriber %d: %q", n, refusal)
		}
	}
	const opens = 4 * subscriberQueue
	for range opens {
		o.Open(nil, &gofuse.OpenIn{NodeId: gofuse.FUSE_ROOT_ID}, &gofuse.OpenOut{})
	}
	var got, lost int64
	for got+lost < opens {
		var e Event
		if err := stream.Decode(&e); err != nil || e.Source != "passthrough" {
			t.Fatalf("after %d events and %d lost ones: %+v, %v", got, lost, e, err)
		}
		got, lost = got+1, lost+e.Lost
	}
	if lost == 0 || got+lost != opens {
		t.Errorf("%d events and %d lost ones of %d", got, lost, opens)
	}
}

func TestOtherUsersMayNotFollow(t *testing.T) {
	testenv.Require(t, testenv.Root)
	var f subscribers
	defer f.serve(t.Context(), slog.New(slog.DiscardHandler))()
	conn, err := testenv.DialAs(t.Context(), 65534, "unix", f.socket)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	var refusal string
	if err := gob.NewDecoder(conn).Decode(&refusal); err != nil || refusal == "" || f.present() {
		t.Errorf("refusal %q, error %v", refusal, err)
	}
}
