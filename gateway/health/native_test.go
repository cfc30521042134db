package health

import (
	"strings"
	"testing"

	"millrace/client"
	"millrace/internal/ufskind"
)

func TestNative(t *testing.T) {
	bound := []client.UFSMount{{Path: "/s", URI: ufskind.NativeURI}}
	store := func(u client.NativeUFS) client.Status {
		u.Path, u.LiveBytes = "/s", 4096
		return client.Status{UFS: bound, Native: &client.NativeStatus{UFS: []client.NativeUFS{u}}}
	}
	worker := func(state string, d *client.DurableStatus) client.Status {
		return client.Status{UFS: bound, Native: &client.NativeStatus{}, Workers: []client.WorkerStatus{{ID: "w", State: state, Durable: d}}}
	}
	type want struct{ state, detail, advice string }
	for name, tc := range map[string]struct {
		status client.Status
		want   []want
	}{
		"no native under-store": {client.Status{UFS: []client.UFSMount{{URI: "s3://b"}}}, nil},
		"no survey":             {client.Status{UFS: bound}, []want{{Warning, "not known", "again"}}},
		"healthy":               {store(client.NativeUFS{Copies: 3, FailureDomains: 5}), []want{{OK, "all 4.0 KiB has 3 copies", ""}}},
		"one host":              {store(client.NativeUFS{Copies: 1, FailureDomains: 1}), []want{{OK, "1 copy", ""}}},
		"more are possible":     {store(client.NativeUFS{Copies: 1, FailureDomains: 5}), []want{{Warning, "5 failure domains", "ufs set /s copies=3"}}},
		"no quorum":             {store(client.NativeUFS{Copies: 2, FailureDomains: 1}), []want{{Problem, "a write needs 2", "ufs set /s copies=1"}}},
		"no worker":             {store(client.NativeUFS{Copies: 1}), []want{{Problem, "a write needs 1", "add a worker"}}},
		"a repair fails": {
			store(client.NativeUFS{Copies: 3, FailureDomains: 3, DegradedSegments: 1, DegradedBytes: 7, RepairError: "no route"}),
			[]want{{Warning, "7 B has fewer than 3 copies; a repair failed: no route", "fsck /s"}},
		},
		"no place for a repair": {
			store(client.NativeUFS{Copies: 3, FailureDomains: 2, DegradedSegments: 1}),
			[]want{{Warning, "fewer than 3", "wait for another"}, {Warning, "2 failure domains take copies", "copies=2"}},
		},
		"unavailable": {
			store(client.NativeUFS{Copies: 3, FailureDomains: 3, UnavailableSegments: 1, UnavailableBytes: 9}),
			[]want{{Problem, "9 B cannot be read", "fsck /s"}},
		},
		"an unusable directory": {worker("live", &client.DurableStatus{Error: "in memory", Full: true}), []want{{Warning, "in memory", "worker.durable_dir"}}},
		"a full disk":           {worker("live", &client.DurableStatus{Full: true}), []want{{Warning, "full", "remove"}}},
		"one bad disk":          {worker("live", &client.DurableStatus{BadDisks: "/d2 fails"}), []want{{Warning, "other disks: /d2 fails", "replace"}}},
		"a lost worker's disk":  {worker("lost", &client.DurableStatus{Full: true}), nil},
		"a new worker":          {worker("live", nil), nil},
	} {
		e := &checker{}
		if e.checkNative(&tc.status); len(e.Findings) != len(tc.want) {
			t.Errorf("%s: %+v, want %+v", name, e.Findings, tc.want)
			continue
		}
		for i, w := range tc.want {
			if f := e.Findings[i]; f.State != w.state || !strings.Contains(f.Detail, w.detail) || !strings.Contains(f.Advice, w.advice) {
				t.Errorf("%s: %+v, want %+v", name, f, w)
			}
		}
	}
}

// A native under-store has no credentials that could be fixed.
func TestAdviceForANativeUnderStoreThatFails(t *testing.T) {
	e, st := &checker{}, &client.Status{UFS: []client.UFSMount{{Path: "/s", URI: ufskind.NativeURI}}}
	e.reportUnderStores(st, []client.UFSTrouble{{Path: "/s", Role: "worker"}}, probed)
	if f := e.the(t, "under-store /s"); f.State != Problem || !strings.Contains(f.Advice, "fsck /s") {
		t.Errorf("%+v", f)
	}
}
