package supervisor

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestPrefixed(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	p := (&Output{W: &out}).For("w-1")
	for _, s := range []string{"one\ntw", "o\n", "", "\nlast", strings.Repeat("x", maxLogLine), "\n"} {
		if n, err := p.Write([]byte(s)); n != len(s) || err != nil {
			t.Fatal(n, err)
		}
	}
	want := "w-1 one\nw-1 two\nw-1 \nw-1 last" + strings.Repeat("x", maxLogLine) + "\nw-1 \n"
	if d := cmp.Diff(want, out.String()); d != "" {
		t.Error(d)
	}
}

// TestInstanceThatNeverWasReady: one that ends at once is a failure of the
// start, and is not started again.
func TestInstanceThatNeverWasReady(t *testing.T) {
	t.Parallel()
	s := &Process{Name: "worker-0", Exe: "/bin/false", Output: &bytes.Buffer{}, Log: slog.New(slog.DiscardHandler)}
	if err := s.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "exit status 1") {
		t.Error(err)
	}
}
