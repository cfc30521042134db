package events

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"
)

// delivery is what one request brought.
type delivery struct {
	events       []Event
	subscription *subscription
}

// message is a notification of S3, an event of EventBridge, or the envelope of SNS.
type message struct {
	Records *json.RawMessage `json:"Records"`
	Event   string           `json:"Event"` // of the test that AWS sends first

	DetailType string          `json:"detail-type"`
	Detail     json.RawMessage `json:"detail"` // its form depends on the type

	Type         string `json:"Type"`
	Message      string `json:"Message"`
	TopicARN     string `json:"TopicArn"`
	SubscribeURL string `json:"SubscribeURL"`
}

type record struct {
	EventName string  `json:"eventName"`
	S3        subject `json:"s3"`
}

// subject is the object that a record, or the detail of an EventBridge event, is about.
type subject struct {
	Bucket struct {
		Name string `json:"name"`
	} `json:"bucket"`
	Object struct {
		Key string `json:"key"`
	} `json:"object"`
}

// parse reads messages, and arrays of them, one after the other. An empty body is how
// senders test an endpoint.
func parse(body io.Reader) (*delivery, error) {
	d := &delivery{}
	for in := json.NewDecoder(body); ; {
		var raw json.RawMessage
		switch err := in.Decode(&raw); {
		case errors.Is(err, io.EOF):
			return d, nil
		case err != nil:
			return nil, malformed(err)
		}
		if err := d.read(raw); err != nil {
			return nil, err
		}
	}
}

func malformed(err error) error {
	return fmt.Errorf("want event notifications of S3 in JSON: %w", err)
}

// read takes one message, or an array of them.
func (d *delivery) read(raw []byte) error {
	if raw[0] == '[' {
		return each(raw, d.open)
	}
	var m message
	if err := json.Unmarshal(raw, &m); err != nil {
		return malformed(err)
	}
	return d.open(&m)
}

// each decodes the elements of an array one at a time. Three bytes of JSON can stand for a whole
// struct, so an array is never built.
func each[T any](array []byte, take func(*T) error) error {
	in := json.NewDecoder(bytes.NewReader(array))
	if first, _ := in.Token(); first != json.Delim('[') {
		return malformed(errors.New("the field Records is not an array"))
	}
	for in.More() {
		var element T
		if err := in.Decode(&element); err != nil {
			return malformed(err)
		}
		if err := take(&element); err != nil {
			return err
		}
	}
	return nil
}

// open takes a message out of its envelope, if it has one.
func (d *delivery) open(m *message) (err error) {
	switch m.Type {
	case "SubscriptionConfirmation":
		d.subscription, err = newSubscription(m.TopicARN, m.SubscribeURL)
		return err
	case "UnsubscribeConfirmation":
		return nil
	case "Notification":
		var inner message
		if err := json.Unmarshal([]byte(m.Message), &inner); err != nil {
			return fmt.Errorf("the message of topic %q is no event notification of S3: %w", m.TopicARN, err)
		}
		return d.add(&inner)
	default:
		return d.add(m)
	}
}

func (d *delivery) add(m *message) error {
	switch {
	case m.Records != nil:
		return each(*m.Records, d.addRecord)
	case m.DetailType != "":
		return d.addDetail(m)
	case m.Event == "s3:TestEvent":
		return nil
	default:
		return errors.New("want event notifications of S3: the message has neither Records nor the detail-type of EventBridge")
	}
}

func (d *delivery) addRecord(r *record) error {
	e := Event{Bucket: r.S3.Bucket.Name, Key: r.S3.Object.Key}
	switch kind, step, _ := strings.Cut(strings.TrimPrefix(r.EventName, "s3:"), ":"); {
	case kind == "ObjectCreated", kind == "", kind == "ObjectRestore" && step == "Completed":
	case kind == "ObjectRemoved", kind == "LifecycleExpiration":
		e.Removed = true
	default:
		return nil // such as reads, of which the cache itself makes many
	}
	if e.Bucket == "" || e.Key == "" {
		return fmt.Errorf("event %d lacks s3.bucket.name or s3.object.key", len(d.events)+1)
	}
	if key, err := url.QueryUnescape(e.Key); err == nil { // else the sender does not encode
		e.Key = key
	}
	d.events = append(d.events, e)
	return nil
}

// addDetail takes an event of EventBridge. Unlike in a record, its key is not URL-encoded.
func (d *delivery) addDetail(m *message) error {
	removed := m.DetailType == "Object Deleted"
	if !removed && m.DetailType != "Object Created" && m.DetailType != "Object Restore Completed" {
		return nil
	}
	var s subject
	if json.Unmarshal(m.Detail, &s) != nil || s.Bucket.Name == "" || s.Object.Key == "" {
		return fmt.Errorf("the event %q lacks detail.bucket.name or detail.object.key: send the whole event, without an input transformer", m.DetailType)
	}
	d.events = append(d.events, Event{Bucket: s.Bucket.Name, Key: s.Object.Key, Removed: removed})
	return nil
}
