package local

import (
	"bytes"
	"context"
	"iter"
	"testing"

	"millrace/client"
)

// slowWatch is a client whose master takes longer to begin a watch than anybody waits.
type slowWatch struct{ *fakeClient }

func (slowWatch) WatchJob(ctx context.Context, _ string) iter.Seq2[client.Job, error] {
	return func(yield func(client.Job, error) bool) {
		<-ctx.Done()
		yield(client.Job{}, ctx.Err())
	}
}

func (slowWatch) Job(_ context.Context, id string) (client.Job, error) {
	return client.Job{ID: id, State: client.JobRunning}, nil
}

// TestWaitEndsBeforeTheMasterAnswers: wait bounds the wait for a change, not for the job.
func TestWaitEndsBeforeTheMasterAnswers(t *testing.T) {
	c := serve(t, slowWatch{newFakeClient()}).dial(t)
	a, err := c.Call(map[string]any{"op": "job", "id": "j", "wait": 1}, nil)
	if err != nil || !bytes.Contains(a.JSON, []byte(`"state":"running"`)) {
		t.Errorf("%s, %v", a.JSON, err)
	}
}
