package client

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/client/internal/workertest"
	"millrace/internal/errs"
)

// Descriptors of many files come by one question, and those that are kept by none.
func TestDescriptors(t *testing.T) {
	cl, w := newLocalCluster(t)
	c := cl.dial(t)
	var entries []*Entry
	for i := range 10 {
		p := fmt.Sprint("/", i)
		cl.master.addFile(p, "1", int64(1000+i), block.DefaultBlockSize, time.Time{})
		if e := c.Known(p); e != nil {
			t.Errorf("%s is known before anybody asked", p)
		}
		f, err := c.Open(t.Context(), p)
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
		entries = append(entries, c.Known(p))
	}
	c.Remember([]*Entry{{Path: "/9", Dir: true}, {Path: "/8"}}) // are not worth it
	if c.Known("/9") != entries[9] || c.Known("/8") != entries[8] || c.Known("/none") != nil {
		t.Error("other entries are known")
	}
	entries = append(entries, nil, &Entry{Path: "/", Dir: true}, &Entry{Path: "/empty"})
	opens := w.Opens.Load()
	for round := range 2 {
		all := c.Descriptors(t.Context(), entries)
		for i, d := range all {
			if i >= 10 {
				if d != nil {
					t.Errorf("a descriptor for %v", entries[i])
				}
				continue
			}
			if d == nil {
				t.Fatalf("round %d: no descriptor for %s", round, entries[i].Path)
			}
			p := make([]byte, d.Length-1)
			if n, err := d.ReadAt(p, 1); err != nil || !bytes.Equal(p[:n], workertest.BytesOf(entries[i].Ticket)[1:]) {
				t.Errorf("%s: %d bytes, %v", entries[i].Path, n, err)
			}
			if _, err := d.ReadAt(p, 2); errs.KindOf(err) != errs.Invalid {
				t.Errorf("a read past the end: %v", err)
			}
			if err := d.Close(); err != nil {
				t.Error(err)
			}
		}
	}
	if n := w.asked.Load(); n != 10 || w.Opens.Load() != opens+10 {
		t.Errorf("asked for %d descriptors", n)
	}

	cl.master.addFile("/late", "1", 1000, block.DefaultBlockSize, time.Time{})
	f, err := c.Open(t.Context(), "/late")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	w.refuseWith(errs.NotCached)
	for range 2 { // that it has none is remembered for a moment
		if all := c.Descriptors(t.Context(), []*Entry{f.Entry()}); all[0] != nil {
			t.Error("a descriptor of a file that is not cached")
		}
	}
	if n := w.asked.Load(); n != 11 {
		t.Errorf("asked %d times for what is not cached", n-10)
	}
}

// A list that began before another answer does not take its place, also where the other
// one is valid for a shorter time.
func TestRememberKeepsTheLaterAnswer(t *testing.T) {
	cl, _ := newLocalCluster(t)
	c := cl.dial(t)
	version := func(tag string, valid time.Duration) *Entry {
		cl.master.addFile("/a", tag, 1000, block.DefaultBlockSize, time.Time{})
		e, err := c.Stat(t.Context(), "/a", StatOptions{WithTicket: true})
		if err != nil {
			t.Fatal(err)
		}
		e.ValidUntil = time.Now().Add(valid)
		return e
	}
	listed, stated := version("1", time.Hour), version("2", time.Minute)
	for _, e := range []*Entry{listed, stated, listed} {
		c.Remember([]*Entry{e})
	}
	if e := c.Known("/a"); e != stated {
		t.Errorf("version %s is known, want %s", e.Tag, stated.Tag)
	}
	f, err := c.Open(t.Context(), "/a")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if f.Entry() != stated {
		t.Errorf("version %s is opened", f.Entry().Tag)
	}
}

// Once a load job has ended, workers are asked again for what was not cached, and only
// for that.
func TestDescriptorsBehindALoad(t *testing.T) {
	for name, tc := range map[string]struct {
		refusal error
		state   api.JobState
		want    bool
	}{
		"ended":            {errs.NotCached, api.JobState_JOB_STATE_SUCCEEDED, true},
		"under way":        {errs.NotCached, api.JobState_JOB_STATE_RUNNING, false},
		"never handed out": {errs.Unsupported, api.JobState_JOB_STATE_SUCCEEDED, false},
	} {
		t.Run(name, func(t *testing.T) {
			cl, w := newLocalCluster(t)
			c := cl.dial(t)
			cl.master.addFile("/a", "1", 1000, block.DefaultBlockSize, time.Time{})
			e, err := c.Stat(t.Context(), "/a", StatOptions{WithTicket: true})
			if err != nil {
				t.Fatal(err)
			}
			w.refuseWith(tc.refusal)
			if d := c.Descriptors(t.Context(), []*Entry{e})[0]; d != nil {
				t.Fatal("a descriptor that was refused")
			}
			w.refuseWith(nil)
			cl.master.jobs = []*api.Job{{Id: "j", State: tc.state}}
			for _, err := range c.WatchJob(t.Context(), "j") {
				if err != nil {
					t.Fatal(err)
				}
				break
			}
			d := c.Descriptors(t.Context(), []*Entry{e})[0]
			if (d != nil) != tc.want {
				t.Errorf("a descriptor: %v, want %v", d != nil, tc.want)
			}
			if d != nil {
				d.Close()
			}
		})
	}
}
