package events

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
)

// FuzzParse: each event names an object, and messages mean the same one after the other and in an array.
func FuzzParse(f *testing.F) {
	message := messageOf(recordOf("ObjectCreated:Put", "a+b%2B"), recordOf("s3:ObjectRemoved:Delete", "100%"))
	f.Add(message)
	f.Add(bridged("Object Deleted", "a b+"))
	f.Add("[" + message + "]\n" + `{"Event":"s3:TestEvent"}`)
	f.Add(fmt.Sprintf(`{"Type":"Notification","Message":%q}`, message))
	f.Fuzz(func(t *testing.T, body string) {
		d, err := parse(strings.NewReader(body))
		if err != nil {
			return
		}
		if slices.ContainsFunc(d.events, func(e Event) bool { return e.Bucket == "" || e.Key == "" }) {
			t.Errorf("%+v", d.events)
		}
		twice := body + "\n" + body
		if json.Valid([]byte("["+body+"]")) && json.Valid([]byte(body)) && strings.TrimSpace(body)[0] == '{' {
			twice = "[" + body + "," + body + "]"
		}
		if again, err := parse(strings.NewReader(twice)); err != nil || !slices.Equal(again.events, slices.Concat(d.events, d.events)) {
			t.Errorf("%+v, but twice: %+v, %v", d.events, again, err)
		}
	})
}

// FuzzKey: any key arrives as it is in the bucket.
func FuzzKey(f *testing.F) {
	f.Add("d/a b+%2B\xff")
	f.Fuzz(func(t *testing.T, key string) {
		d, err := parse(strings.NewReader(messageOf(recordOf("ObjectCreated:Put", url.QueryEscape(key)))))
		if key != "" && (err != nil || !slices.Equal(d.events, []Event{{Bucket: "b", Key: key}})) {
			t.Errorf("%+v, %v", d, err)
		}
	})
}

// FuzzSubscription: the URL that would be visited is the confirmation of that topic at SNS. Nothing is sent.
func FuzzSubscription(f *testing.F) {
	f.Add("t", "https://sns.eu-west-1.amazonaws.com/?Action=ConfirmSubscription&TopicArn=t&Token=x&Other=1#f")
	f.Fuzz(func(t *testing.T, topic, subscribeURL string) {
		s, err := newSubscription(topic, subscribeURL)
		if err != nil {
			return
		}
		u, err := url.Parse(s.url)
		if err != nil {
			t.Fatal(err)
		}
		region, _, _ := strings.Cut(strings.TrimPrefix(u.Host, "sns."), ".")
		host, query := "https://sns."+region+".amazonaws.com", u.Query()
		if !strings.HasPrefix(s.url, host+"/?") && !strings.HasPrefix(s.url, host+".cn/?") || strings.HasPrefix(region, "s3") ||
			len(query) != 3 || query.Get("Action") != "ConfirmSubscription" || query.Get("TopicArn") != topic {
			t.Errorf("it would visit %s", s.url)
		}
	})
}
