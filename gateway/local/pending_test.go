package local

import (
	"context"
	"strings"
	"testing"

	"millrace/client"
)

// flushingClient waits in a new flush, and fails the one that is continued.
type flushingClient struct{ *fakeClient }

func (flushingClient) Flush(ctx context.Context, _ string, o client.FlushOptions) error {
	if o.Mark == 1<<63 {
		return &client.FlushError{Failed: []client.PendingChange{{Path: "/\xff", State: client.PendingRefused}}}
	}
	o.Progress(client.FlushProgress{Changes: 1, Cause: "away", Mark: 1 << 63})
	<-ctx.Done()
	return ctx.Err()
}

func (flushingClient) PendingPage(_ context.Context, _ string, after []byte) ([]client.PendingChange, []byte, error) {
	if len(after) == 0 {
		return make([]client.PendingChange, 1000), []byte{0xff}, nil
	}
	return []client.PendingChange{{Path: "/last"}}, nil, nil
}

func TestPendingOps(t *testing.T) {
	c := serve(t, flushingClient{newFakeClient()}).dial(t)
	for q, want := range map[string]string{
		`"flush"`:                              `"waiting":{"changes":1,"bytes":0,"cause":"away"},"mark":"9223372036854775808"`,
		`"flush","mark":"9223372036854775808"`: `"path_base64":"L/8="`,
		`"flush","mark":"x"`:                   `"kind":"invalid"`,
		`"pending"`:                            `"next":"_w"`,
		`"pending","after":"_w"`:               `{"changes":[{"path":"/last"`,
	} {
		if text, _ := say(t, c, `{"path":"/","op":`+q+"}"); !strings.Contains(text, want) {
			t.Errorf("%s: %.300s, want %s", q, text, want)
		}
	}
}
