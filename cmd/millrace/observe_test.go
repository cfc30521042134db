package main

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"millrace/client"
)

func TestTopRates(t *testing.T) {
	status := func(leader string, byClients int64, byWorkers ...int64) *client.Status {
		st := &client.Status{Leader: leader, Counters: client.Counters{BytesServed: byClients}, WorkerCounters: map[string]client.Counters{}}
		for i, n := range byWorkers {
			id := string(rune('a' + i))
			st.Workers = append(st.Workers, client.WorkerStatus{ID: id})
			st.WorkerCounters[id] = client.Counters{BytesServed: n}
			st.Counters.BytesServed += n
		}
		return st
	}
	before := status("m", 1000, 100, 100)
	for name, tc := range map[string]struct {
		now  *client.Status
		want float64
	}{
		"steady":             {status("m", 1040, 100, 120), 30},
		"a worker restarted": {status("m", 1000, 0, 120), 10},
		"a worker came back": {status("m", 1000, 100, 120, 9999), 10},
		"a client left":      {status("m", 0, 100, 120), 10},
		"another leader":     {status("n", 9999, 100, 120), 10},
	} {
		f := newTopFrame(before, tc.now, 2*time.Second)
		if busiest := f.Workers[0]; f.Served != tc.want || busiest.ID != "b" || busiest.Served != 10 {
			t.Errorf("%s: %+v, want %v bytes a second", name, f, tc.want)
		}
	}
}

func TestTopHitRatio(t *testing.T) {
	for want, c := range map[string]client.Counters{
		"-":      {UFSBytesRead: 900}, // only a load
		"0.0%":   {BytesServed: 100, UFSBytesRead: 150, UFSBytesForReads: 150, PageHits: 4, PageMisses: 5},
		"75.0%":  {BytesServed: 100, PassthroughBytes: 300, UFSBytesRead: 100, UFSBytesForReads: 100},
		"100.0%": {BytesServed: 100, UFSBytesRead: 900},
	} {
		if got := newTopFrame(&client.Status{}, &client.Status{Counters: c}, time.Second).hitText(); got != want {
			t.Errorf("%+v: %s, want %s", c, got, want)
		}
	}
}

func TestSurveyDoesNotTakeAnotherHostsLoopbackForItsOwn(t *testing.T) {
	var v survey
	v.add(opsAddress{role: "worker", address: "[::]:0"})
	v.add(memberAddress("worker", "here", "127.0.0.1:0", "127.0.0.1:0"))
	v.add(memberAddress("worker", "there", "other.invalid:0", "127.0.0.1:0"))
	if len(v.servers) != 2 || v.servers[0].id != "here" || v.servers[0].elsewhere != "" || v.servers[1].elsewhere == "" {
		t.Fatalf("%#v", v.servers)
	}
	if _, err := v.ask(t.Context(), v.servers[1], http.MethodGet, "/", 0); err == nil || !strings.Contains(err.Error(), "on other.invalid") {
		t.Error(err)
	}
}
