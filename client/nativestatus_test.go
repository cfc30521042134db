package client

import (
	"testing"

	"millrace/api"
)

// A survey from before a drain may have missed the worker's last writes.
func TestDrainedNeedsASurveyThatSawTheDrain(t *testing.T) {
	st := statusOf(&api.StatusReply{
		Workers: []*api.WorkerInfo{{Id: "done"}, {Id: "moving"}, {Id: "unseen", State: "draining"}, {Id: "new"}},
		Native: &api.NativeHealth{Workers: []*api.WorkerReplicas{
			{Worker: "forgotten"}, {Worker: "done", Draining: true}, {Worker: "moving", Draining: true, Replicas: 1}, {Worker: "unseen"},
		}},
	})
	for _, w := range st.Workers {
		if d := w.Durable; (d == nil) != (w.ID == "new") || d != nil && d.Drained != (w.ID == "done") {
			t.Errorf("%s: %+v", w.ID, d)
		}
	}
}
