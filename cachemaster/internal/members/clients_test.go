package members

import (
	"errors"
	"testing"
	"time"

	"millrace/api"
	"millrace/internal/errs"
)

func testConfig() Config {
	return Config{SuspectAfter: 3 * time.Second, LostAfter: 30 * time.Second, ClientTTL: time.Hour, HotHold: 30 * time.Second, MaxClients: 1000}
}

// TestClientBounds forgets clients above the bound and after their time.
func TestClientBounds(t *testing.T) {
	t.Parallel()
	cfg := testConfig()
	cfg.MaxClients = 2
	now := time.Now()
	m := NewTable(cfg, func() time.Time { return now }, nil, nil)
	for i, id := range []string{"a", "b", "c"} {
		now = now.Add(time.Second)
		err := m.ReportClient("", &api.ReportClientRequest{ClientId: id, Counters: &api.Counters{OpensCopy: 1 << i}})
		if err != nil {
			t.Fatal(err)
		}
	}
	if n := m.Counters().GetOpensCopy(); n != 2+4 {
		t.Errorf("sum = %b, want without the oldest", n)
	}
	if err := m.ReportClient("", &api.ReportClientRequest{}); !errors.Is(err, errs.Invalid) {
		t.Errorf("empty ID: %v", err)
	}
}
