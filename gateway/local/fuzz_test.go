package local

import (
	"encoding/binary"
	"encoding/json"
	"io"
	"strings"
	"testing"
	"time"
)

// seeds are requests of all ops.
func seeds() []string {
	return []string{
		`{"op":"hello","client":"x"}`,
		`{"op":"stat","path":{"b64":"L2EA/w=="}}`,
		`{"op":"list","path":"/d","recursive":true,"prefix":"a","after":"/d/a/","limit":3,"tickets":true,"cached":false}`,
		`{"op":"open","files":[{"path":"/d/a"},{"path":"/é\ud83d\ude00","ticket":"AQAA"}],"descriptors":false}`,
		`{"op":"read","items":[{"path":"/d/a","offset":1,"length":-0},{"path":"/d/a","length":null}]}`,
		`{"op":"prefetch","files":[{"path":"/d/a"}]}`,
		`{"op":"load","paths":["/d",{"b64":""}]}`,
		`{"op":"job","id":"j1","wait":1}`,
		`{"op":"cancel","id":"j1"} `,
		`{"op":"mounts","x":[1,-2.5e+3,"\n",{"y":[]},false]}`,
		`{"op":"watch"}`,
		`{"op":"create","path":"/d/a","keep":true,"exclusive":false,"if_version":"1"}`,
		`{"op":"write","offset":3}`,
		`{"op":"remove_files","entries":[{"path":"/d/a","version":"1","size":5},{"path":{"b64":"L/8="}}]}`,
		`{"op":"rename","path":"/d/a","to":{"b64":"L/8="}}`,
	}
}

// FuzzRequest reads requests: what is taken is JSON, and means what encoding/json says.
func FuzzRequest(f *testing.F) {
	for _, s := range seeds() {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := parseRequest(b)
		if err != nil {
			return
		}
		var all map[string]any
		if err := json.Unmarshal(b, &all); err != nil {
			t.Fatalf("%q was taken: %v", b, err)
		}
		if op, _ := all["op"].(string); op != r.op && strings.Count(string(b), "null") == 0 {
			t.Errorf("%q: op %q, want %q", b, r.op, op)
		}
		if p, ok := all["path"].(string); ok && p != string(r.path) {
			t.Errorf("%q: path %q, want %q", b, r.path, p)
		}
		if items, ok := all["items"].([]any); ok && len(items) != len(r.items) {
			t.Errorf("%q: %d items, want %d", b, len(r.items), len(items))
		}
	})
}

// FuzzTicket reads tickets that were made up.
func FuzzTicket(f *testing.F) {
	e := newFakeClient().add(f, "/d/a", "1", []byte("hello"), "")
	ticket, err := appendTicket(nil, e)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(ticket)
	known := newTickets()
	f.Fuzz(func(t *testing.T, b []byte) {
		e, err := known.entryOf("/d/a", b)
		if err != nil {
			return
		}
		again, err := appendTicket(nil, e)
		if err != nil {
			t.Fatal(err)
		}
		if same, err := known.entryOf("/d/a", again); err != nil || same.FileID != e.FileID || same.Size != e.Size {
			t.Errorf("%q is %+v, and %q is %+v, %v", b, e, again, same, err)
		}
	})
}

// FuzzConnection sends bytes to a gateway, which answers in frames and ends the
// connection when the client does.
func FuzzConnection(f *testing.F) {
	for _, s := range seeds() {
		b := binary.LittleEndian.AppendUint32(nil, uint32(len(s)))
		b = binary.LittleEndian.AppendUint32(b, 0)
		f.Add(append(b, s...))
	}
	f.Add([]byte{1, 2, 3})
	c := newFakeClient()
	c.add(f, "/d/a", "1", []byte("hello"), f.TempDir())
	g := serve(f, c)
	f.Fuzz(func(t *testing.T, b []byte) {
		conn := g.dial(t)
		defer conn.Close()
		_ = conn.Socket.SetDeadline(time.Now().Add(20 * time.Second))
		if _, err := conn.Socket.Write(b); err != nil {
			return // it was refused before all was sent
		}
		_ = conn.Socket.CloseWrite()
		answer, err := io.ReadAll(conn.Socket)
		if err != nil && !strings.Contains(err.Error(), "reset") {
			t.Fatalf("%q: %v", b, err)
		}
		for len(answer) > 0 {
			if len(answer) < frameHeader {
				t.Fatalf("%q: %d bytes are no frame", b, len(answer))
			}
			n := uint64(binary.LittleEndian.Uint32(answer)) + uint64(binary.LittleEndian.Uint32(answer[4:])) + frameHeader
			if uint64(len(answer)) < n {
				t.Fatalf("%q: a frame is cut off", b)
			}
			if text := answer[frameHeader:][:binary.LittleEndian.Uint32(answer)]; !json.Valid(text) {
				t.Fatalf("%q: %q is no JSON", b, text)
			}
			answer = answer[n:]
		}
	})
}
