package events

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
)

const (
	word   = "0123456789abcdef"
	bearer = "Bearer " + word
)

// world is what a handler stands on. Nothing leaves the process.
type world struct {
	off       bool
	sinkErr   error
	snsStatus int
	events    []Event
	visited   []string
}

func (w *world) RoundTrip(r *http.Request) (*http.Response, error) {
	w.visited = append(w.visited, r.URL.String())
	return &http.Response{StatusCode: cmp.Or(w.snsStatus, 200), Header: http.Header{"Location": {"https://other.invalid/"}}, Body: http.NoBody}, nil
}

func (w *world) post(t *testing.T, authorization, body string, status int) http.Header {
	t.Helper()
	var log strings.Builder
	h := NewHandler(func() (string, error) {
		if w.off {
			return "", nil
		}
		return word, nil
	}, func(_ context.Context, events []Event) (int64, error) {
		w.events = append(w.events, events...)
		return 0, w.sinkErr
	}, w, slog.New(slog.NewTextHandler(&log, nil)))
	r, answer := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/events", strings.NewReader(body)), httptest.NewRecorder()
	r.Header.Set("Authorization", authorization)
	h.ServeHTTP(answer, r)
	if answer.Code != status {
		t.Errorf("%.200s: %d %s, want %d", body, answer.Code, answer.Body, status)
	}
	if said := log.String() + answer.Body.String(); strings.Contains(said, word) {
		t.Errorf("a secret is told: %s", said)
	}
	return answer.Header()
}

func recordOf(name, key string) string {
	return fmt.Sprintf(`{"eventVersion":"2.1","eventName":%q,"s3":{"bucket":{"name":"b"},"object":{"key":%q,"size":1}}}`, name, key)
}

func messageOf(records ...string) string { return `{"Records":[` + strings.Join(records, ",") + `]}` }

// bridged returns an event of EventBridge.
func bridged(detailType, key string) string {
	return fmt.Sprintf(`{"version":"0","id":"1","detail-type":%q,"source":"aws.s3","resources":["arn:aws:s3:::b"],`+
		`"detail":{"version":"0","bucket":{"name":"b"},"object":{"key":%q,"size":1},"reason":"any"}}`, detailType, key)
}

func TestFormats(t *testing.T) {
	t.Parallel()
	put, del := recordOf("ObjectCreated:Put", "d/a+b%2B"), recordOf("s3:ObjectRemoved:Delete", "d%2Fc")
	both := []Event{{"b", "d/a b+", false}, {"b", "d/c", true}}
	for _, c := range []struct {
		body string
		want []Event
	}{
		{`{"EventName":"s3:ObjectRemoved:Delete","Key":"b/d/c","Records":[` + del + `]}`, both[1:]},
		{messageOf(put, del), both},
		{messageOf(put) + "\n" + messageOf(del), both},
		{" [" + messageOf(put) + "," + messageOf(del) + "]", both},
		{fmt.Sprintf(`{"Type":"Notification","Message":%q}`, messageOf(put, del)), both},
		{messageOf(recordOf("LifecycleExpiration:Delete", "100%")), []Event{{"b", "100%", true}}},
		{messageOf(recordOf("s3:ObjectAccessed:Get", "k")), nil},
		{messageOf(recordOf("ObjectRestore:Post", "k"), recordOf("ObjectRestore:Completed", "d/a+b%2B")), both[:1]},
		{bridged("Object Created", "d/a b+"), both[:1]},
		{bridged("Object Created", "t=10%3A00/f"), []Event{{"b", "t=10%3A00/f", false}}},
		{"[" + bridged("Object Restore Completed", "d/a b+") + "," + bridged("Object Deleted", "d/c") + "]", both},
		{fmt.Sprintf(`{"Type":"Notification","Message":%q}`, bridged("Object Deleted", "d/c")), both[1:]},
		{bridged("Object Restore Initiated", "k") + bridged("Object Restore Expired", "k") + bridged("Object Tags Added", "k"), nil},
		{`{"detail-type":"Scheduled Event","source":"aws.events","detail":{"bucket":7}}`, nil},
		{`{"Service":"Amazon S3","Event":"s3:TestEvent"}`, nil},
		{`{"Type":"UnsubscribeConfirmation"}`, nil},
		{"", nil},
	} {
		var w world
		if w.post(t, bearer, c.body, 200); !slices.Equal(w.events, c.want) {
			t.Errorf("%s: %v, want %v", c.body, w.events, c.want)
		}
	}
}

func TestRefusals(t *testing.T) {
	t.Parallel()
	good := messageOf(recordOf("ObjectCreated:Put", "k"))
	basic := func(s string) string { return "Basic " + base64.StdEncoding.EncodeToString([]byte(s)) }
	var w world
	for _, wrong := range []string{"", "Bearer ", bearer + "x", basic(word + ":")} {
		if w.post(t, wrong, good, 401).Get("WWW-Authenticate") == "" {
			t.Error("no challenge")
		}
	}
	for _, bad := range []string{"text", "{}", "7", good[:30], good + "{", messageOf("{}"), `{"Type":"Notification","Message":"hi"}`} {
		w.post(t, bearer, bad, 400)
	}
	w.post(t, bearer, bridged("Object Created", ""), 400)
	w.post(t, bearer, `{"detail-type":"Object Deleted"}`, 400)
	w.post(t, bearer, `"`+strings.Repeat("x", maxBody), 413)
	if len(w.events) > 0 {
		t.Errorf("taken: %v", w.events)
	}
	w.post(t, word, good, 200)
	w.post(t, basic("sns:"+word), good, 200)
	(&world{off: true}).post(t, "", good, 404)
	(&world{sinkErr: errors.New("no leader")}).post(t, bearer, good, 503)
}

func TestSubscription(t *testing.T) {
	t.Parallel()
	const good = "https://sns.eu-west-1.amazonaws.com/?Action=ConfirmSubscription&Token=" + word + "&TopicArn=topic"
	ask := func(u string) string {
		return fmt.Sprintf(`{"Type":"SubscriptionConfirmation","TopicArn":"topic","SubscribeURL":%q}`, u)
	}
	var w world
	for _, change := range [][2]string{
		{"https", "http"},
		{".com", ".com.invalid"},
		{".com", ".com:8443"},
		{".com", ".com@other.invalid"},
		{"sns.", "sns.s3-"},
		{"/?", "/x?"},
		{"Confirm", "Other"},
		{"=topic", "=other"},
		{"://", "://%"},
	} {
		w.post(t, bearer, ask(strings.Replace(good, change[0], change[1], 1)), 400)
	}
	w.post(t, "", ask(good), 401)
	w.post(t, bearer, ask(good), 200)
	w.snsStatus = http.StatusFound
	w.post(t, bearer, ask(good), 503)
	if !slices.Equal(w.visited, []string{good, good}) {
		t.Errorf("visited %q", w.visited)
	}
}
