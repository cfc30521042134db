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

// message is a notification of S3, or the envelope of SNS.
type message struct {
	Records *json.RawMessage `json:"Records"`
	Event   string           `json:"Event"` // of the test that AWS sends first

	Type         string `json:"Type"`
	Message      string `json:"Message"`
	TopicARN     string `json:"TopicArn"`
	SubscribeURL string `json:"SubscribeURL"`
}

type record struct {
	EventName string `json:"eventName"`
	S3        struct {
		Bucket struct {
			Name string `json:"name"`
		} `json:"bucket"`
		Object struct {
			Key string `json:"key"`
		} `json:"object"`
	} `json:"s3"`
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
	case m.Event == "s3:TestEvent":
		return nil
	default:
		return errors.New("want event notifications of S3: the message has no Records")
	}
}

func (d *delivery) addRecord(r *record) error {
	e := Event{Bucket: r.S3.Bucket.Name, Key: r.S3.Object.Key}
	switch kind, _, _ := strings.Cut(strings.TrimPrefix(r.EventName, "s3:"), ":"); kind {
	case "ObjectCreated", "":
	case "ObjectRemoved", "LifecycleExpiration":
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
