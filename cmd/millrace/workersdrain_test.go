package main

import (
	"strings"
	"testing"

	"millrace/client"
	"millrace/ufs"
)

func TestReplicasLeft(t *testing.T) {
	st := &client.Status{Workers: []client.WorkerStatus{
		{ID: "done", Durable: &client.DurableStatus{Drained: true}},
		{ID: "moving", Durable: &client.DurableStatus{Replicas: 2, StoredBytes: 5}},
		{ID: "unseen", Durable: &client.DurableStatus{}},
		{ID: "unknown"},
	}}
	if err := replicasLeft(st, []string{"unknown"}); err != nil {
		t.Errorf("without a native under-store: %v", err)
	}
	st.UFS = []client.UFSMount{{URI: ufs.NativeURI}}
	if err := replicasLeft(st, []string{"done", "forgotten"}); err != nil {
		t.Error(err)
	}
	for id, want := range map[string]string{"moving": "still has 2 replicas (5 B)", "unseen": "no leader has counted", "unknown": "no leader has counted"} {
		if err := replicasLeft(st, []string{id, "done"}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", id, err, want)
		}
	}
}

func TestWritersLeft(t *testing.T) {
	st := &client.Status{Workers: []client.WorkerStatus{
		{ID: "done", State: "draining"},
		{ID: "dead", State: "lost", OpenFiles: 1, TakesWrites: true},
		{ID: "busy", State: "draining", OpenFiles: 2},
		{ID: "unaware", State: "draining", TakesWrites: true},
	}}
	if err := writersLeft(st, []string{"done", "dead"}); err != nil {
		t.Error(err)
	}
	for id, want := range map[string]string{"busy": "2 files open", "unaware": "not confirmed"} {
		if err := writersLeft(st, []string{id}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", id, err, want)
		}
	}
}
