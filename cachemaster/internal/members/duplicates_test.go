package members

import (
	"errors"
	"testing"
	"time"

	"millrace/api"
	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
)

func TestDuplicates(t *testing.T) {
	process := func(epoch uint64, boot, address string) *api.HeartbeatRequest {
		return &api.HeartbeatRequest{WorkerId: "w", StartEpoch: epoch, Addresses: &api.WorkerAddresses{BootId: boot, Grpc: address, UnixSocket: "/s"}}
	}
	original, restarted, clone, told := process(1, "a", "host:1"), process(2, "a", "host:1"), process(3, "b", "host:1"), process(3, "b", "host:1")
	told.Duplicate = true
	type step struct {
		after time.Duration
		from  *api.HeartbeatRequest
		want  error
	}
	const s = time.Second
	for name, tc := range map[string]struct {
		follower bool
		steps    []step
		place    uint64
		named    int
	}{
		"a restart":                {steps: []step{{0, original, nil}, {0, restarted, nil}, {0, original, errs.Busy}}, place: 2},
		"a move by a crash":        {steps: []step{{0, original, nil}, {s, clone, errs.Busy}, {2 * s, clone, nil}}, place: 3},
		"a clone":                  {steps: []step{{0, original, nil}, {0, clone, errs.Busy}, {2 * s, original, nil}, {0, clone, errs.Exists}}, place: 1, named: 1},
		"a clone with its host ID": {steps: []step{{0, original, nil}, {0, process(2, "a", "other:1"), errs.Busy}}, place: 1},
		"a clone with all its names": {steps: []step{
			{0, original, nil},
			{0, restarted, nil},
			{0, original, errs.Busy},
			{2 * s, restarted, nil},
			{0, original, nil},
			{0, restarted, errs.Busy},
			{2 * s, original, nil},
			{0, restarted, errs.Exists},
		}, place: 1, named: 1},
		"before a follower":   {follower: true, steps: []step{{0, original, nil}, {0, clone, errs.Busy}, {2 * s, original, nil}, {0, clone, errs.Busy}}, place: 1, named: 1},
		"the clone was first": {follower: true, steps: []step{{0, clone, nil}, {0, original, errs.Busy}, {0, told, errs.Exists}, {0, original, nil}}, place: 1, named: 1},
		"it never takes over": {steps: []step{{0, original, nil}, {time.Hour, told, errs.Exists}}, place: 1, named: 1},
		"it was stopped":      {steps: []step{{0, original, nil}, {0, told, errs.Exists}, {presentFor, original, nil}}, place: 1},
	} {
		now := time.Unix(1_000_000, 0)
		m := NewTable(testConfig(), func() time.Time { return now }, func() *fsm.State { return &fsm.State{} }, nil)
		for i, step := range tc.steps {
			now = now.Add(step.after)
			if err := m.CheckDuplicate(step.from, !tc.follower); !errors.Is(err, step.want) {
				t.Errorf("%s: step %d: %v, want %v", name, i, err, step.want)
			} else if err == nil {
				m.hear(step.from)
			}
		}
		if got := m.members["w"].epoch; got != tc.place || m.CountDuplicates() != tc.named {
			t.Errorf("%s: process %d has the place, and %d are named", name, got, m.CountDuplicates())
		}
	}
}
