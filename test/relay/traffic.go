package relay

import "bytes"

// Traffic is what went through a relay.
type Traffic struct {
	Gets        int64 `json:"gets"` // of objects
	Lists       int64 `json:"lists"`
	Others      int64 `json:"other_requests"`
	Fetched     int64 `json:"fetched_bytes"` // to clients, with headers
	Watched     int64 `json:"-"`             // of Fetched, the answers to the requests that Link.Watch selects
	Sent        int64 `json:"sent_bytes"`    // by clients, with headers
	Connections int64 `json:"new_connections"`
}

// Traffic returns what has gone through so far.
func (r *Relay) Traffic() Traffic {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.traffic
}

// addRequest counts the path-style S3 request that begins with head. A body that follows
// "100 Continue" is not counted.
func (t *Traffic) addRequest(head []byte) {
	method, rest, _ := bytes.Cut(head, []byte(" /"))
	switch string(method) {
	case "GET":
		if end := bytes.IndexAny(rest, "? "); end >= 0 {
			rest = rest[:end]
		}
		if _, key, _ := bytes.Cut(rest, []byte("/")); len(key) > 0 {
			t.Gets++
		} else {
			t.Lists++
		}
	case "HEAD", "PUT", "POST", "DELETE":
		t.Others++
	}
}
