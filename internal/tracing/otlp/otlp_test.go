package otlp

import (
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"millrace/internal/tracing"
)

func TestValidate(t *testing.T) {
	for _, c := range []Config{
		{Endpoint: "host:4318"}, {Endpoint: "http://ann:hunter2@host"}, {Endpoint: "http://host?key=hunter2"}, {SampleShare: 2}, {SampleShare: math.NaN()},
	} {
		if err := c.Validate(); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestOddNamesArriveAndAStuckCollectorHoldsNobodyUp(t *testing.T) {
	first := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		select {
		case first <- string(body):
		default:
		}
		<-t.Context().Done()
	}))
	t.Cleanup(server.Close)
	tracer, stop, err := Start(t.Context(), Config{Endpoint: server.URL, SampleShare: 1}, "test", "v1", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	for began, i := time.Now(), 0; i < 20_000; i++ { // many times what the queue holds
		s := tracer.Begin(tracing.ID{Trace: tracer.Sample()}, "read", tracing.Server)
		s.SetRange("/\xff", 0, 1)
		if s.End(nil); time.Since(began) > time.Minute {
			t.Fatal("spans wait for the collector")
		}
	}
	select {
	case body := <-first:
		if !strings.Contains(body, `"/\xff"`) {
			t.Error("the name is missing")
		}
	case <-time.After(time.Minute):
		t.Error("nothing arrived")
	}
}
