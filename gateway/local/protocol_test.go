package local

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"millrace/block"
	"millrace/client"
	"millrace/gateway/local/localtest"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// kindOfCall asks, and returns the kind of the error of the whole answer.
func kindOfCall(tb testing.TB, c *localtest.Conn, q any) string {
	tb.Helper()
	_, err := c.Call(q, nil)
	var e *localtest.Error
	if !errors.As(err, &e) {
		tb.Fatalf("%v: %v", q, err)
	}
	return e.Kind
}

func TestHello(t *testing.T) {
	c := serve(t, newFakeClient()).dial(t)
	var got struct {
		Protocol    int            `json:"protocol"`
		Version     string         `json:"version"`
		Descriptors bool           `json:"descriptors"`
		Limits      map[string]int `json:"limits"`
	}
	call(t, c, m{"op": "hello", "client": "test", "later": []any{m{"x": nil}, 1.5e3, true}}, &got)
	want := map[string]int{"request": 1 << 20, "items": 1024, "removals": 1000, "descriptors": 128, "answer": 16 << 20, "connections": 1024}
	if got.Protocol != 1 || got.Version != "test" || !got.Descriptors || !reflect.DeepEqual(got.Limits, want) {
		t.Errorf("%+v", got)
	}
}

// What is no request, or past a limit, is invalid and ends the connection.
func TestBadFrames(t *testing.T) {
	g := serve(t, newFakeClient())
	many, err := json.Marshal(m{"op": "open", "files": make([]m, maxItems+1)})
	if err != nil {
		t.Fatal(err)
	}
	frame := func(n, m uint32, text string) string {
		b := binary.LittleEndian.AppendUint32(nil, n)
		return string(binary.LittleEndian.AppendUint32(b, m)) + text
	}
	whole := func(text string) string { return frame(uint32(len(text)), 0, text) }
	for name, sent := range map[string]string{
		"too long":           frame(maxRequest+1, 0, ""),
		"with a body":        frame(2, 1, "{}"),
		"no JSON":            whole("GET / HTTP/1.1\r\n\r\n"),
		"empty":              whole(""),
		"no object":          whole(`[]`),
		"more behind it":     whole(`{"op":"hello"} {}`),
		"cut off":            whole(`{"op":"hello"`),
		"another type":       whole(`{"op":1}`),
		"no UTF-8":           whole("{\"op\":\"stat\",\"path\":\"/\xff\"}"),
		"half a character":   whole(`{"op":"stat","path":"/\udcff"}`),
		"too many items":     whole(string(many)),
		"nested too deeply":  whole(`{"x":` + strings.Repeat("[", 100_000)),
		"control characters": whole("{\"op\":\"hel\nlo\"}"),
	} {
		t.Run(name, func(t *testing.T) {
			c := g.dial(t)
			if _, err := c.Socket.Write([]byte(sent)); err != nil {
				t.Fatal(err)
			}
			a, err := c.Receive()
			if err != nil {
				t.Fatal(err)
			}
			var got struct {
				Error localtest.Error `json:"error"`
			}
			if err := json.Unmarshal(a.JSON, &got); err != nil || got.Error.Kind != "invalid" {
				t.Errorf("%s, %v", a.JSON, err)
			}
			if _, err := c.Receive(); err == nil {
				t.Error("the connection goes on")
			}
		})
	}
}

// Errors of a request leave the connection as it is.
func TestErrors(t *testing.T) {
	f := newFakeClient()
	e := f.add(t, "/d/a", "1", []byte("hello"), "")
	c := serve(t, f).dial(t)
	for _, tc := range []struct {
		q    m
		want string
	}{
		{m{"op": "no_such_op"}, "unsupported"},
		{m{}, "unsupported"},
		{m{"op": "stat", "path": "/none"}, "not_found"},
		{m{"op": "stat", "path": "none"}, "invalid"},
		{m{"op": "stat"}, "invalid"},
		{m{"op": "list", "path": "/d", "limit": 0}, "invalid"},
		{m{"op": "list", "path": "/d", "limit": maxEntries + 1}, "invalid"},
		{m{"op": "stat", "path": "/d/a", "ticket": "x"}, "invalid"},
		{m{"op": "stat", "path": "/d/a", "ticket": "~"}, "invalid"},
		{m{"op": "job", "id": "none"}, "not_found"},
		{m{"op": "job", "id": "j1", "wait": maxJobWait + 1}, "invalid"},
		{m{"op": "load", "paths": []string{}}, "invalid"},
		{m{"op": "load", "paths": []string{"x"}}, "invalid"},
	} {
		if got := kindOfCall(t, c, tc.q); got != tc.want {
			t.Errorf("%v is %s, want %s", tc.q, got, tc.want)
		}
	}
	var got items
	call(t, c, m{"op": "read", "items": []m{
		{"path": "/none"},
		{"path": "/d"},
		{"path": "/d/a", "offset": -1},
		{"path": "/d/a", "length": -1},
		{"path": "/d/a", "offset": 3, "length": nil},
		{"path": "/d/a", "offset": 9},
		{"path": "/d/a", "length": 2},
	}}, &got)
	for i, want := range []string{"not_found", "is_dir", "invalid", "invalid"} {
		if err := got.Items[i].Error; err == nil || err.Kind != want {
			t.Errorf("item %d: %v, want %s", i, err, want)
		}
	}
	for i, want := range []int64{2, 0, 2} {
		if one := got.Items[4+i]; one.Error != nil || one.Size != want || one.Length != e.Size {
			t.Errorf("item %d: %+v, want %d bytes", 4+i, one, want)
		}
	}
}

// Each kind of an error has its word, and all words are those of SPEC.md.
func TestKinds(t *testing.T) {
	spec, err := os.ReadFile("SPEC.md")
	if err != nil {
		t.Fatal(err)
	}
	for k := errs.Unknown; k <= errs.Internal; k++ {
		if word := kindOf(errs.E(k, "", "", nil)); !strings.Contains(string(spec), "`"+word+"`") {
			t.Errorf("%v is %q, which SPEC.md does not have", k, word)
		}
	}
}

// Names are any bytes, in requests and in answers.
func TestNamesOfAnyBytes(t *testing.T) {
	f := newFakeClient()
	names := []string{"/d/a\xffb", "/d/\"\\\x01\u2028é😀", "/d/\x00", "/d/ü"}
	for _, name := range names {
		f.add(t, name, "1", []byte(name), "")
	}
	c := serve(t, f).dial(t)
	var got struct{ Entries []entry }
	call(t, c, m{"op": "list", "path": "/d", "tickets": true}, &got)
	slices.Sort(names)
	if len(got.Entries) != len(names) {
		t.Fatalf("%+v", got.Entries)
	}
	for i, e := range got.Entries {
		if _, isText := e.Path.(string); isText == strings.Contains(names[i], "\xff") {
			t.Errorf("%q came as %v", names[i], e.Path)
		}
		for _, item := range []m{{"path": e.Path}, {"path": e.Path, "ticket": e.Ticket}} {
			if b := readAll(t, c, []m{item})[0]; string(b) != names[i] {
				t.Errorf("%v has %q, want %q", item, b, names[i])
			}
		}
	}
}

// A list goes on where the last answer ended, in the order of the paths.
func TestList(t *testing.T) {
	f := newFakeClient()
	for _, name := range []string{"/d/a", "/d/a-", "/d/a/x", "/d/a0", "/d/b", "/d/c/1", "/d/c/2", "/d/cc"} {
		f.add(t, name, "1", []byte(name), "")
	}
	c := serve(t, f).dial(t)
	list := func(q m) (all []string) {
		t.Helper()
		q["op"] = "list"
		for range 20 {
			var got struct {
				Entries []entry
				Next    any
			}
			call(t, c, q, &got)
			for _, e := range got.Entries {
				if e.Type == "dir" {
					e.Path = e.Path.(string) + "/"
				}
				all = append(all, e.Path.(string))
			}
			if got.Next == nil {
				return all
			}
			q["after"] = got.Next
		}
		t.Fatal("no end")
		return nil
	}
	for _, limit := range []int{1, 2, 3, 100} {
		if got := strings.Join(list(m{"path": "/d", "limit": limit}), " "); got != "/d/a /d/a- /d/a/ /d/a0 /d/b /d/c/ /d/cc" {
			t.Errorf("%d at a time: %s", limit, got)
		}
		if got := strings.Join(list(m{"path": "/d/", "limit": limit, "recursive": true, "prefix": "c"}), " "); got != "/d/c/1 /d/c/2 /d/cc" {
			t.Errorf("recursive, %d at a time: %s", limit, got)
		}
	}
}

// A list that is long ends where the shared budget does, and goes on from there.
func TestLongList(t *testing.T) {
	f := newFakeClient()
	long := strings.Repeat("x", 4000)
	for i := range 500 {
		f.add(t, fmt.Sprintf("/%03d%s", i, long), "1", nil, "")
	}
	g := serve(t, f, func(c *Config, _ *Deps) { c.Memory = 1 << 20 })
	c := g.dial(t)
	n, answers := 0, 0
	for after := any(""); after != nil; answers++ {
		var got struct {
			Entries []entry `json:"entries"`
			Next    any     `json:"next"`
		}
		call(t, c, m{"op": "list", "path": "/", "after": after}, &got)
		n, after = n+len(got.Entries), got.Next
	}
	if n != 500 || answers != 2 {
		t.Errorf("%d entries in %d answers", n, answers)
	}
	g.stop()
	if left := g.memory.left.Load(); left != 1<<20 {
		t.Errorf("%d bytes are left", left)
	}
}

// An open brings entries, and descriptors of what is here, which have the whole file
// from offset 0 on.
func TestOpen(t *testing.T) {
	f, dir := newFakeClient(), t.TempDir()
	data := pattern(5000, 1)
	here := f.add(t, "/here", "v1", data, dir)
	f.add(t, "/there", "v2", data, "")
	c := serve(t, f).dial(t)
	files := []m{{"path": "/there"}, {"path": "/here"}, {"path": "/none"}}
	var got items
	a := call(t, c, m{"op": "open", "files": files}, &got)
	if len(got.Items) != 3 || got.Items[0].FD != nil || got.Items[1].FD == nil || len(a.Files) != 1 || got.Items[2].Error.Kind != "not_found" {
		t.Fatalf("%s", a.JSON)
	}
	e := got.Items[1].Entry
	if e.Size != 5000 || e.Version != "v1" || e.ID != here.FileID.String() || e.MTime != here.MTime.UnixNano() {
		t.Errorf("%+v", e)
	}
	p := make([]byte, 5001)
	if n, err := a.Files[*got.Items[1].FD].ReadAt(p, 0); !errors.Is(err, io.EOF) || !slices.Equal(p[:n], data) {
		t.Errorf("%d bytes by the descriptor, %v", n, err)
	}

	// With its ticket, no master is asked and the version stays the same.
	f.mu.Lock()
	stats := f.stats
	f.mu.Unlock()
	var again items
	a = call(t, c, m{"op": "open", "files": []m{{"path": "/here", "ticket": e.Ticket}}, "descriptors": false}, &again)
	if len(a.Files) != 0 || !reflect.DeepEqual(again.Items[0].Entry, e) {
		t.Errorf("%s, %d descriptors", a.JSON, len(a.Files))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stats != stats {
		t.Error("a master was asked about a ticket")
	}
}

// At most so many descriptors come at once, and the rest with the next answers.
func TestManyDescriptors(t *testing.T) {
	f, dir := newFakeClient(), t.TempDir()
	var q []m
	for i := range 2*maxDescriptors + 10 {
		name := fmt.Sprintf("/%03d", i)
		f.add(t, name, "1", pattern(passFrom+i, byte(i)), dir)
		q = append(q, m{"path": name})
	}
	c := serve(t, f).dial(t)
	var got items
	if a := call(t, c, m{"op": "open", "files": q}, &got); len(a.Files) != maxDescriptors || len(got.Items) != len(q) {
		t.Errorf("%d descriptors, %d items", len(a.Files), len(got.Items))
	}
	for i, b := range readAll(t, c, q) {
		if !slices.Equal(b, pattern(passFrom+i, byte(i))) {
			t.Errorf("file %d has %d other bytes", i, len(b))
		}
	}
}

func TestJobs(t *testing.T) {
	c := serve(t, newFakeClient()).dial(t)
	var got struct{ Job client.Job }
	call(t, c, m{"op": "load", "paths": []string{"/a", "/b/"}}, &got)
	if got.Job.ID != "j1" {
		t.Errorf("%+v", got.Job)
	}
	call(t, c, m{"op": "job", "id": "j1", "wait": 5}, &got)
	if got.Job.State != client.JobRunning {
		t.Errorf("%+v", got.Job)
	}
	call(t, c, m{"op": "cancel", "id": "j1"}, &got)
	if got.Job.State != client.JobCanceled {
		t.Errorf("%+v", got.Job)
	}
	var mounts struct{ Mounts []struct{ Path, URI string } }
	call(t, c, m{"op": "mounts"}, &mounts)
	if len(mounts.Mounts) != 1 || mounts.Mounts[0].Path != "/" || mounts.Mounts[0].URI != "s3://bucket/prefix" {
		t.Errorf("%+v", mounts)
	}
}

// A prefetch answers at once, and fetches files of all sizes in the background.
func TestPrefetch(t *testing.T) {
	f, dir := newFakeClient(), t.TempDir()
	f.add(t, "/small", "1", pattern(1000, 0), "")
	f.add(t, "/large", "1", pattern(3<<20, 0), "")
	f.add(t, "/cached", "1", pattern(3<<20, 1), dir)
	c := serve(t, f).dial(t)
	call(t, c, m{"op": "prefetch", "files": []m{{"path": "/none"}, {"path": "/small"}, {"path": "/large"}, {"path": "/cached"}}}, nil)
	must.Eventually(t, "both are fetched", func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return slices.Equal(f.fetched, []string{"/large"}) && f.reads == 0 && len(f.prepared) == 1
	})
}

// A watcher gets a first answer at once, and then the recalls. One that lags too far is told to
// close all descriptors.
func TestWatch(t *testing.T) {
	f := newFakeClient()
	g := serve(t, f)
	c, slow := g.dial(t), g.dial(t)
	heard := func() (files []string, all bool) {
		t.Helper()
		a, err := c.Receive()
		if err != nil {
			t.Fatal(err)
		}
		var got struct {
			Files []string `json:"files"`
			All   bool     `json:"all"`
		}
		if err := json.Unmarshal(a.JSON, &got); err != nil {
			t.Fatal(err)
		}
		return got.Files, got.All
	}
	for _, conn := range []*localtest.Conn{c, slow} {
		if err := conn.Send([]byte(`{"op":"watch"}`)); err != nil {
			t.Fatal(err)
		}
	}
	if files, all := heard(); len(files) != 0 || all {
		t.Errorf("at first %v, %v", files, all)
	}
	id := block.FileID{1, 2, 3}
	f.recalled(client.Recall{Files: []block.FileID{id}})
	if files, all := heard(); !slices.Equal(files, []string{id.String()}) || all {
		t.Errorf("heard %v, %v", files, all)
	}
	f.recalled(client.Recall{All: true})
	if _, all := heard(); !all {
		t.Error("not told to close all")
	}

	w := newWatcher()
	for range maxPending + 1 {
		w.add(client.Recall{Files: []block.FileID{id}})
	}
	if r := w.take(); !r.All || r.Files != nil {
		t.Errorf("behind by too much: %v, %d files", r.All, len(r.Files))
	}
	if r := w.take(); r.All || r.Files != nil {
		t.Errorf("told twice: %+v", r)
	}

	// Who leaves is forgotten, and so is who writes.
	c.Close()
	if err := slow.Send([]byte(`{"op":"hello"}`)); err != nil {
		t.Fatal(err)
	}
	must.Eventually(t, "nobody watches", func() bool {
		g.watchers.mu.Lock()
		defer g.watchers.mu.Unlock()
		return len(g.watchers.all) == 0
	})
}

// A client that goes away ends its request.
func TestClientLeaves(t *testing.T) {
	f := newFakeClient()
	f.add(t, "/a", "1", pattern(1000, 0), "")
	f.hang = true
	g := serve(t, f)
	c := g.dial(t)
	if !g.IdleSince().IsZero() {
		must.Eventually(t, "it is connected", func() bool { return g.IdleSince().IsZero() })
	}
	if err := c.Send([]byte(`{"op":"read","items":[{"path":"/a"}]}`)); err != nil {
		t.Fatal(err)
	}
	<-f.hanged
	c.Close()
	must.Eventually(t, "nobody is connected", func() bool { return !g.IdleSince().IsZero() })
}

// The end of Run ends requests that wait.
func TestStop(t *testing.T) {
	f := newFakeClient()
	f.add(t, "/a", "1", pattern(1000, 0), "")
	f.hang = true
	g := serve(t, f)
	c, idle, watching := g.dial(t), g.dial(t), g.dial(t)
	if err := errors.Join(c.Send([]byte(`{"op":"read","items":[{"path":"/a"}]}`)), watching.Send([]byte(`{"op":"watch"}`))); err != nil {
		t.Fatal(err)
	}
	<-f.hanged
	g.stop() // the read never ends by itself
	if _, err := idle.Receive(); err == nil {
		t.Error("the connection goes on")
	}
}

func TestTooManyConnections(t *testing.T) {
	g := serve(t, newFakeClient(), func(c *Config, _ *Deps) { c.Connections = 2 })
	first, second := g.dial(t), g.dial(t)
	call(t, first, m{"op": "hello"}, nil)
	call(t, second, m{"op": "hello"}, nil)
	if a, err := g.dial(t).Receive(); err != nil || !strings.Contains(string(a.JSON), `"busy"`) {
		t.Errorf("%+v, %v", a, err)
	}
	first.Close()
	must.Eventually(t, "a connection is accepted again", func() bool {
		_, err := g.dial(t).Call(m{"op": "hello"}, nil)
		return err == nil
	})
}

// A descriptor that is recalled while its answer waits for other files is recalled again after
// that answer: the client did not have it before.
func TestRecallBeforeTheAnswer(t *testing.T) {
	f := newFakeClient()
	cached := f.add(t, "/cached", "1", pattern(5000, 1), t.TempDir())
	f.add(t, "/other", "1", pattern(5000, 2), "")
	g := serve(t, f)
	c, watching := g.dial(t), g.dial(t)
	if err := watching.Socket.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	hears := func(want string) {
		t.Helper()
		if a, err := watching.Receive(); err != nil || string(a.JSON) != want {
			t.Errorf("heard %+v, %v; want %s", a, err, want)
		}
	}
	if err := watching.Send([]byte(`{"op":"watch"}`)); err != nil {
		t.Fatal(err)
	}
	hears(`{"files":[]}`)
	recall := fmt.Sprintf(`{"files":[%q]}`, cached.FileID)
	f.mu.Lock()
	f.onRead = func() {
		f.files["/cached"].recalled.Store(true)
		f.recalled(client.Recall{Files: []block.FileID{cached.FileID}})
		hears(recall)
	}
	f.mu.Unlock()
	if a := call(t, c, m{"op": "read", "items": []m{{"path": "/cached"}, {"path": "/other"}}}, nil); len(a.Files) != 1 {
		t.Fatalf("%d descriptors", len(a.Files))
	}
	hears(recall)
}

// Who reads file by file in one directory has the rest of it listed.
func TestLookahead(t *testing.T) {
	const files = 1000
	f := newFakeClient()
	for i := range files {
		f.add(t, fmt.Sprintf("/d/%04d", i), "1", nil, "").ValidUntil = time.Now().Add(time.Hour)
	}
	c := serve(t, f).dial(t)
	next := 0
	must.Eventually(t, "most files are known", func() bool {
		call(t, c, m{"op": "stat", "path": fmt.Sprintf("/d/%04d", next)}, nil)
		next = (next + 1) % files
		f.mu.Lock()
		defer f.mu.Unlock()
		return len(f.known) > files/2
	})
}
