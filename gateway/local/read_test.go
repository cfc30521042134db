package local

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"testing"

	"millrace/gateway/local/localtest"
	"millrace/internal/errs"
	"millrace/internal/testenv"
)

type m = map[string]any

// items is the answer of a read, and of an open.
type items struct {
	Items []struct {
		Size   int64            `json:"size"`
		Length int64            `json:"length"`
		FD     *int             `json:"fd"`
		Ticket string           `json:"ticket"`
		Entry  *entry           `json:"entry"`
		Error  *localtest.Error `json:"error"`
	} `json:"items"`
}

type entry struct {
	Path    any    `json:"path"`
	Type    string `json:"type"`
	Size    int64  `json:"size"`
	MTime   int64  `json:"mtime"`
	Version string `json:"version"`
	ID      string `json:"id"`
	Ticket  string `json:"ticket"`
}

func pattern(n int, seed byte) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i*7) ^ byte(i>>8) ^ seed
	}
	return b
}

// call asks, and fails the test at an error.
func call(tb testing.TB, c *localtest.Conn, q m, out any) *localtest.Answer {
	tb.Helper()
	a, err := c.Call(q, out)
	if err != nil {
		tb.Fatalf("%v: %v", q["op"], err)
	}
	tb.Cleanup(func() {
		for _, f := range a.Files {
			f.Close()
		}
	})
	return a
}

// readAll reads items to their ends, as SPEC.md says, and returns their bytes.
func readAll(tb testing.TB, c *localtest.Conn, q []m) [][]byte {
	tb.Helper()
	out := make([][]byte, len(q))
	for next := 0; next < len(q); {
		var got items
		a := call(tb, c, m{"op": "read", "items": q[next:]}, &got)
		if len(got.Items) == 0 {
			tb.Fatal("an answer without items")
		}
		body := a.Body
		for _, one := range got.Items {
			if one.Error != nil {
				tb.Fatal(one.Error)
			}
			off, _ := q[next]["offset"].(int64)
			p := make([]byte, one.Size)
			if one.FD != nil {
				if _, err := a.Files[*one.FD].ReadAt(p, off); err != nil && err != io.EOF {
					tb.Fatal(err)
				}
			} else {
				body = body[copy(p, body):]
			}
			out[next] = append(out[next], p...)
			if end := off + one.Size; end < one.Length {
				q[next]["offset"] = end
				if one.Ticket != "" {
					q[next]["ticket"] = one.Ticket
				}
				break // the rest comes with the next answer
			}
			next++
		}
		if len(body) > 0 && next == len(q) {
			tb.Fatalf("%d bytes too many", len(body))
		}
	}
	return out
}

// Files of all sizes, cached here or not, come whole, by descriptors and by bytes.
func TestRead(t *testing.T) {
	f := newFakeClient()
	dir := t.TempDir()
	var names []string
	var want [][]byte
	for i, size := range []int{0, 1, 1000, passFrom - 1, passFrom, 100 << 10, 1 << 20, 20 << 20} {
		for _, at := range []string{"", dir} {
			name := fmt.Sprintf("/d/%d-%d", size, len(at))
			data := pattern(size, byte(i+len(at)))
			f.add(t, name, "v1", data, at)
			names, want = append(names, name), append(want, data)
		}
	}
	g := serve(t, f)
	c := g.dial(t)
	for _, tickets := range []bool{false, true} {
		q := make([]m, len(names))
		for i, name := range names {
			q[i] = m{"path": name}
			if tickets {
				var got struct{ Entry entry }
				call(t, c, m{"op": "stat", "path": name}, &got)
				q[i]["ticket"] = got.Entry.Ticket
			}
		}
		for i, got := range readAll(t, c, q) {
			if !bytes.Equal(got, want[i]) {
				t.Errorf("%s, tickets %v: %d other bytes, want %d", names[i], tickets, len(got), len(want[i]))
			}
		}
	}
}

// A ticket means its version: when that is gone, it is stale. A path alone means the
// version that is there now, also if another one was there a moment ago.
func TestStale(t *testing.T) {
	f := newFakeClient()
	f.add(t, "/a", "1", []byte("first"), "")
	c := serve(t, f).dial(t)
	var old struct{ Entry entry }
	call(t, c, m{"op": "stat", "path": "/a"}, &old) // and the answer is known
	f.add(t, "/a", "2", []byte("2nd"), "")
	var got items
	a := call(t, c, m{"op": "read", "items": []m{{"path": "/a", "ticket": old.Entry.Ticket}, {"path": "/a"}, {"path": "/a", "offset": 1}}}, &got)
	if got.Items[0].Error == nil || got.Items[0].Error.Kind != "stale" {
		t.Errorf("by the ticket: %+v", got.Items[0])
	}
	if string(a.Body) != "2ndnd" || got.Items[1].Length != 3 || got.Items[2].Size != 2 {
		t.Errorf("by the path: %q, %s", a.Body, a.JSON)
	}
	f.mu.Lock()
	f.fail = errs.E(errs.NotFound, "open", "/a", nil)
	f.mu.Unlock()
	call(t, c, m{"op": "read", "items": []m{{"path": "/a", "ticket": old.Entry.Ticket}, {"path": "/a"}}}, &got)
	if got.Items[0].Error.Kind != "stale" || got.Items[1].Error.Kind != "not_found" {
		t.Errorf("of a file that is gone: %v and %v", got.Items[0].Error, got.Items[1].Error)
	}
}

// What was read by a ticket that no cache keeps is read by a better one as soon as there
// is one for the same version.
func TestUnsettled(t *testing.T) {
	f := newFakeClient()
	e := f.add(t, "/a", "1", pattern(5000, 1), t.TempDir())
	e.Ticket.Unsettled = true
	g := serve(t, f)
	defer g.stop() // before what comes now is closed
	c := g.dial(t)
	var old struct{ Entry entry }
	call(t, c, m{"op": "stat", "path": "/a"}, &old)
	q := m{"op": "read", "items": []m{{"path": "/a", "ticket": old.Entry.Ticket}}}
	call(t, c, q, nil)
	f.add(t, "/a", "1", pattern(5000, 1), t.TempDir())
	call(t, c, q, nil)
	f.mu.Lock()
	defer f.mu.Unlock()
	if known := f.known["/a"]; known == nil || f.stats != 3 {
		t.Errorf("%d questions, %v is known", f.stats, known)
	}
}

// Without a shared budget answers are small, and whole all the same; what was taken of it
// comes back.
func TestLittleMemory(t *testing.T) {
	f := newFakeClient()
	var q []m
	var want [][]byte
	for i := range 20 {
		name := fmt.Sprint("/", i)
		want = append(want, pattern(i*30_000, byte(i)))
		f.add(t, name, "1", want[i], "")
		q = append(q, m{"path": name})
	}
	const least = 1 << 20
	g := serve(t, f, func(c *Config, _ *Deps) { c.Memory = least })
	c := g.dial(t)
	// Clients that do not read their answers keep their memory, but delay no other client.
	for range 3 {
		slow := g.dial(t)
		if err := slow.Send([]byte(`{"op":"read","items":[{"path":"/19"},{"path":"/18"}]}`)); err != nil {
			t.Fatal(err)
		}
	}
	for i, got := range readAll(t, c, q) {
		if !bytes.Equal(got, want[i]) {
			t.Errorf("file %d has %d other bytes, want %d", i, len(got), len(want[i]))
		}
	}
	g.stop()
	if left := g.memory.left.Load(); left != least {
		t.Errorf("%d bytes are left, want %d", left, least)
	}
}

// Users who may not have descriptors get bytes, and so does a client that says it wants
// none.
func TestWithoutDescriptors(t *testing.T) {
	testenv.Require(t, testenv.Root)
	f := newFakeClient()
	data := pattern(300_000, 1)
	f.add(t, "/a", "1", data, t.TempDir())
	for name, tc := range map[string]struct {
		uid   int
		named []int
		want  bool
	}{
		"root":         {0, nil, true},
		"another user": {1234, nil, false},
		"one named":    {1234, []int{7, 1234}, true},
	} {
		t.Run(name, func(t *testing.T) {
			// An abstract name: no permissions of directories stand in the way.
			socket := fmt.Sprintf("@millrace-test-%d-%s", os.Getpid(), t.Name())
			l, err := new(net.ListenConfig).Listen(t.Context(), "unix", socket)
			if err != nil {
				t.Fatal(err)
			}
			serve(t, f, func(_ *Config, d *Deps) {
				d.Listener.Close()
				d.Listener, d.DescriptorUIDs = l, tc.named
			})
			c := dialAs(t, tc.uid, socket)
			var hello struct{ Descriptors bool }
			if call(t, c, m{"op": "hello"}, &hello); hello.Descriptors != tc.want {
				t.Errorf("hello says %v", hello.Descriptors)
			}
			for _, q := range []m{{"op": "read", "items": []m{{"path": "/a"}}}, {"op": "open", "files": []m{{"path": "/a"}}}} {
				for _, wanted := range []bool{true, false} {
					q["descriptors"] = wanted
					if a := call(t, c, q, nil); len(a.Files) > 0 != (tc.want && wanted) {
						t.Errorf("%v: %d descriptors", q, len(a.Files))
					}
				}
			}
			if got := readAll(t, c, []m{{"path": "/a"}})[0]; !bytes.Equal(got, data) {
				t.Errorf("%d other bytes", len(got))
			}
		})
	}
}

// dialAs connects as another user, by the kernel's word.
func dialAs(t *testing.T, uid int, socket string) *localtest.Conn {
	t.Helper()
	nc, err := testenv.DialAs(t.Context(), uid, "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nc.Close() })
	return localtest.New(nc.(*net.UnixConn))
}

// Who wants no descriptors gets the bytes of cached files from there, in the order of
// the items; where the disk fails, the rest comes from elsewhere.
func TestSentFromTheDisk(t *testing.T) {
	f, dir := newFakeClient(), t.TempDir()
	var q []m
	var want []byte
	for i, size := range []int{sendFrom, 100, 3 << 20, sendFrom - 1, 0, 200_000} {
		name, data := fmt.Sprint("/", i), pattern(size, byte(i))
		at := dir
		if i == 5 {
			at = "" // is fetched
		}
		f.add(t, name, "1", data, at)
		q = append(q, m{"path": name, "offset": min(size, 10)})
		want = append(want, data[min(size, 10):]...)
	}
	c := serve(t, f).dial(t)
	for _, broken := range []bool{false, true} {
		if broken { // the rest of this file cannot be read
			if err := os.Truncate(f.files["/2"].disk.Name(), 1<<20); err != nil {
				t.Fatal(err)
			}
		}
		var got items
		a := call(t, c, m{"op": "read", "items": q, "descriptors": false}, &got)
		if len(a.Files) != 0 || len(got.Items) != len(q) || !bytes.Equal(a.Body, want) {
			t.Errorf("broken %v: %d descriptors, %d items, %d other bytes, want %d", broken, len(a.Files), len(got.Items), len(a.Body), len(want))
		}
	}
}

// A cached file whose blocks do not keep their bytes when it is given back is not sent
// from there: the client may take them later.
func TestGivenBackBeforeItIsTaken(t *testing.T) {
	f := newFakeClient()
	data := pattern(100_000, 1) // fits in a socket's buffer
	e := f.add(t, "/a", "1", data, t.TempDir())
	e.BlockSize = 5 << 20
	closed := make(chan struct{})
	f.files["/a"].onClose = func() {
		defer close(closed)
		file, err := os.OpenFile(f.files["/a"].disk.Name(), os.O_WRONLY, 0)
		if err != nil {
			t.Error(err)
			return
		}
		defer file.Close()
		if _, err := file.Write(make([]byte, len(data))); err != nil { // as the kernel clears what is punched
			t.Error(err)
		}
	}
	c := serve(t, f).dial(t)
	if err := c.Send([]byte(`{"op":"read","items":[{"path":"/a"}],"descriptors":false}`)); err != nil {
		t.Fatal(err)
	}
	<-closed
	if a, err := c.Receive(); err != nil || !bytes.Equal(a.Body, data) {
		t.Errorf("other bytes, or %v", err)
	}
}
