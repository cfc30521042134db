package localgw

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"millrace/gateway/local/localtest"
	"millrace/internal/must"
)

// entry is what answers say of a file.
type entry struct {
	Path   any    `json:"path"`
	Size   int64  `json:"size"`
	ID     string `json:"id"`
	Ticket string `json:"ticket"`
}

// readWhole reads items to their ends and returns their bytes, and how many came by
// descriptors.
func readWhole(tb testing.TB, c *localtest.Conn, items []object) (all [][]byte, descriptors int) {
	tb.Helper()
	all = make([][]byte, len(items))
	for next := 0; next < len(items); {
		var got readAnswer
		a, err := c.Call(object{"op": "read", "items": items[next:]}, &got)
		must.OK(tb, err)
		body := a.Body
		for _, one := range got.Items {
			if one.Error != nil {
				tb.Fatalf("%v: %v", items[next], one.Error)
			}
			off := int64(len(all[next]))
			p := make([]byte, one.Size)
			if one.FD != nil {
				_, err := a.Files[*one.FD].ReadAt(p, off)
				must.OK(tb, err)
				a.Files[*one.FD].Close()
				descriptors++
			} else {
				body = body[copy(p, body):]
			}
			if all[next] = append(all[next], p...); int64(len(all[next])) == one.Length {
				next++
				continue
			}
			items[next]["offset"] = len(all[next])
			if one.Ticket != "" {
				items[next]["ticket"] = one.Ticket
			}
			break
		}
	}
	return all, descriptors
}

// Every byte of files of all sizes comes, at first from the under-store, then from the
// cached files by descriptors; and with bytes as names.
func TestEveryByte(t *testing.T) {
	t.Parallel()
	s := newSite(t, "1GiB")
	want := map[string][]byte{}
	for i, size := range []int64{0, 1, 1000, 2048, 100_000, 256 << 10, 256<<10 + 1, 5 << 20, 40 << 20} {
		name := fmt.Sprintf("/d/%d", i)
		want[name] = s.write(t, name, name, size)
	}
	odd := "/d/\xff\xfe'\"\\"
	want[odd] = s.write(t, odd, "odd", 5000)
	settle()
	c := s.dial(t)
	var entries []entry
	for list := (object{"op": "list", "path": "/d", "tickets": true, "limit": 3}); list != nil; {
		var got struct {
			Entries []entry `json:"entries"`
			Next    any     `json:"next"`
		}
		_, err := c.Call(list, &got)
		must.OK(t, err)
		entries = append(entries, got.Entries...)
		if list["after"] = got.Next; got.Next == nil {
			list = nil
		}
	}
	if len(entries) != len(want) {
		t.Fatalf("%d entries, want %d", len(entries), len(want))
	}
	names := make([]string, len(entries))
	for i, e := range entries {
		if name, ok := e.Path.(string); ok {
			names[i] = name
		} else {
			names[i] = odd
		}
	}
	passed := 0
	for deadline := time.Now().Add(waitTimeout); ; {
		for _, tickets := range []bool{true, false} {
			var items []object
			for _, e := range entries {
				item := object{"path": e.Path}
				if tickets {
					item["ticket"] = e.Ticket
				}
				items = append(items, item)
			}
			all, n := readWhole(t, c, items)
			for i, got := range all {
				if !bytes.Equal(got, want[names[i]]) {
					t.Fatalf("%s has %d other bytes, want %d", names[i], len(got), len(want[names[i]]))
				}
			}
			passed = n
		}
		if passed == 7 { // all that have more than a little
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%d descriptors came, want 7", passed)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// A version that is gone is stale by its ticket, and the path has the new one.
func TestVersionThatIsGone(t *testing.T) {
	t.Parallel()
	s := newSite(t, "64MiB", "freshness=always")
	s.write(t, "/a", "first", 100_000)
	c := s.dial(t)
	var old struct{ Entry entry }
	_, err := c.Call(object{"op": "stat", "path": "/a"}, &old)
	must.OK(t, err)
	second := s.write(t, "/a", "second", 90_000)
	must.OK(t, os.Chtimes(filepath.Join(s.source, "a"), time.Now(), time.Now().Add(time.Hour)))
	var got readAnswer
	_, err = c.Call(object{"op": "read", "items": []object{{"path": "/a", "ticket": old.Entry.Ticket}}}, &got)
	must.OK(t, err)
	if e := got.Items[0].Error; e == nil || e.Kind != "stale" {
		t.Errorf("%+v", got.Items[0])
	}
	if all, _ := readWhole(t, c, []object{{"path": "/a"}}); !bytes.Equal(all[0], second) {
		t.Errorf("%d other bytes", len(all[0]))
	}
	must.OK(t, os.Remove(filepath.Join(s.source, "a")))
	_, err = c.Call(object{"op": "stat", "path": "/a"}, nil)
	var e *localtest.Error
	if !errors.As(err, &e) || e.Kind != "not_found" {
		t.Errorf("a file that was deleted: %v", err)
	}
}

// A program keeps descriptors of more than the cache has space for. It hears which are
// wanted back, and as it closes them, others are cached in their place.
func TestRecallsLetTheCacheEvict(t *testing.T) {
	t.Parallel()
	const files, size = 9, 4 << 20
	s := newSite(t, "24MiB")
	for i := range files {
		s.write(t, fmt.Sprintf("/f%02d", i), fmt.Sprint(i), size)
	}
	settle()
	c, watching := s.dial(t), s.dial(t)
	must.OK(t, watching.Send([]byte(`{"op":"watch"}`)))
	type recall struct {
		Files []string `json:"files"`
		All   bool     `json:"all"`
	}
	recalls := make(chan recall, 1000)
	go func() {
		defer close(recalls)
		for {
			a, err := watching.Receive()
			if err != nil {
				return
			}
			var r recall
			if json.Unmarshal(a.JSON, &r) == nil {
				recalls <- r
			}
		}
	}()
	<-recalls // the first one says that it watches

	held := map[string]*os.File{}
	open := func(name string) bool {
		t.Helper()
		readWhole(t, c, []object{{"path": name}})
		var got struct {
			Items []struct {
				Entry entry `json:"entry"`
				FD    *int  `json:"fd"`
			} `json:"items"`
		}
		a, err := c.Call(object{"op": "open", "files": []object{{"path": name}}}, &got)
		must.OK(t, err)
		if len(a.Files) == 0 {
			return false
		}
		if old := held[got.Items[0].Entry.ID]; old != nil {
			old.Close()
		}
		held[got.Items[0].Entry.ID] = a.Files[0]
		return true
	}
	recalled := 0
	end := time.Now().Add(waitTimeout)
	for i := range files {
		for !open(fmt.Sprintf("/f%02d", i)) {
			if time.Now().After(end) {
				t.Fatalf("file %d is not cached: %d descriptors are held, %d were recalled", i, len(held), recalled)
			}
			select {
			case r := <-recalls:
				for id, f := range held {
					if r.All || slices.Contains(r.Files, id) {
						f.Close()
						delete(held, id)
						recalled++
					}
				}
			case <-time.After(100 * time.Millisecond):
			}
		}
	}
	if recalled == 0 {
		t.Error("nothing was recalled")
	}
	t.Logf("%d were recalled, %d are held", recalled, len(held))
	for _, f := range held {
		f.Close()
	}
	watching.Close()
	for range recalls { // until its goroutine ends
	}
}

// Who loads a file has its descriptor at once, also if it was not cached a moment ago.
func TestOpenBehindALoad(t *testing.T) {
	t.Parallel()
	s := newSite(t, "64MiB")
	s.write(t, "/a", "a", 5<<20)
	settle()
	c := s.dial(t)
	open := func() int {
		t.Helper()
		a, err := c.Call(object{"op": "open", "files": []object{{"path": "/a"}}}, nil)
		must.OK(t, err)
		for _, f := range a.Files {
			f.Close()
		}
		return len(a.Files)
	}
	type answer struct {
		Job struct {
			ID    string `json:"id"`
			State string `json:"state"`
		} `json:"job"`
	}
	var job answer
	_, err := c.Call(object{"op": "load", "paths": []string{"/a"}}, &job)
	must.OK(t, err)
	for end := time.Now().Add(waitTimeout); job.Job.State != "succeeded"; {
		if time.Now().After(end) {
			t.Fatalf("the job is %s", job.Job.State)
		}
		open() // it is cached at any moment from now on
		_, err := c.Call(object{"op": "job", "id": job.Job.ID, "wait": 10}, &job)
		must.OK(t, err)
	}
	if open() != 1 {
		t.Error("no descriptor came")
	}
}
