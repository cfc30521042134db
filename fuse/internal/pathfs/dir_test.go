package pathfs

import (
	"context"
	"fmt"
	"iter"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"millrace/block"
	"millrace/client"
	"millrace/fuse/internal/fusetest"
	"millrace/fuse/internal/kernel"
	"millrace/fuse/internal/opendir"
	"millrace/fuse/internal/shared"
)

// openDir opens a directory; the end of the test closes it.
func (f *rig) openDir(t *testing.T, node uint64) (fh uint64) {
	t.Helper()
	var od gofuse.OpenOut
	if st := f.raw.OpenDir(nil, &gofuse.OpenIn{NodeId: node}, &od); st != gofuse.OK {
		t.Fatal(st)
	}
	t.Cleanup(func() { f.raw.ReleaseDir(&gofuse.ReleaseIn{Fh: od.Fh}) })
	return od.Fh
}

// readNames returns the names of an open directory from its start on, without
// the dots. meanwhile is called after the first answer.
func (f *rig) readNames(t *testing.T, fh uint64, meanwhile func()) (names []string) {
	t.Helper()
	for off := uint64(0); ; {
		list := gofuse.NewDirEntryList(make([]byte, 4096), off)
		if st := f.raw.ReadDirPlus(nil, &gofuse.ReadIn{Fh: fh, Offset: off}, list); st != gofuse.OK {
			t.Fatal(st)
		}
		entries, _, err := gofuse.ParseDirLookupEntries(list.Bytes())
		if err != nil {
			t.Fatal(err)
		}
		if len(entries) == 0 {
			return names
		}
		for _, e := range entries {
			if off = e.Off; e.Name != "." && e.Name != ".." {
				names = append(names, e.Name)
			}
		}
		if meanwhile != nil {
			meanwhile()
			meanwhile = nil
		}
	}
}

// TestKnownDirectoryAsksNoMaster lists a directory again, after what may have
// happened to it.
func TestKnownDirectoryAsksNoMaster(t *testing.T) {
	const files = 3 * opendir.ChunkSize * dirAhead // more than is fed before anybody reads
	name := func(i int) string { return fmt.Sprintf("f%05d", i) }
	var all []string
	for i := range files {
		all = append(all, name(i))
	}
	for _, tc := range []struct {
		what      string
		before    func(f *rig, c *fusetest.Client)
		meanwhile func(f *rig, c *fusetest.Client)
		lists     int64
		want      []string
	}{
		{what: "nothing", want: all},
		{what: "its end of freshness", before: func(*rig, *fusetest.Client) { time.Sleep(time.Hour) }, lists: 1, want: all},
		{what: "the end of what is believed of missing names", before: func(*rig, *fusetest.Client) { time.Sleep(2 * time.Minute) }, want: all},
		{what: "a new version", before: func(f *rig, c *fusetest.Client) {
			c.Put("/d/"+name(7), 99, "2")
			f.Entries.Put(c.Answer(c.Entries["/d/"+name(7)], true, false), time.Now())
		}, want: all},
		{what: "a name that came", before: func(f *rig, c *fusetest.Client) {
			c.Put("/d/"+name(files), 1, "1")
			f.Entries.Put(c.Answer(c.Entries["/d/"+name(files)], true, false), time.Now())
		}, lists: 1, want: append(slices.Clone(all), name(files))},
		{what: "a name that went", before: func(f *rig, _ *fusetest.Client) {
			f.Entries.PutAbsent("/d/"+name(7), time.Now(), time.Now().Add(time.Hour))
		}, want: slices.Delete(slices.Clone(all), 7, 8)},
		{what: "a name that the cache lost", before: func(f *rig, _ *fusetest.Client) { f.Entries.Drop("/d/" + name(7)) }, lists: 1, want: all},
		{what: "a name that the cache loses", meanwhile: func(f *rig, _ *fusetest.Client) {
			f.Entries.Drop("/d/" + name(files-1))
		}, lists: 1, want: all},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := fusetest.NewClient(time.Hour)
			for _, n := range all {
				c.Put("/d/"+n, 1, "1")
			}
			f := newRig(t, c)
			dir, _ := f.lookup(t, kernel.RootID, "d")
			if got := f.readNames(t, f.openDir(t, dir.NodeId), nil); !slices.Equal(got, all) {
				t.Fatalf("%d names at first", len(got))
			}
			before := c.Lists.Load()
			if tc.before != nil {
				tc.before(f, c)
			}
			fh := f.openDir(t, dir.NodeId)
			got := f.readNames(t, fh, func() {
				if tc.meanwhile != nil {
					synctest.Wait()
					tc.meanwhile(f, c)
				}
			})
			if !slices.Equal(got, tc.want) {
				t.Errorf("%s: %d names, want %d", tc.what, len(got), len(tc.want))
			}
			if n := c.Lists.Load() - before; n != tc.lists {
				t.Errorf("%s: %d questions to the masters, want %d", tc.what, n, tc.lists)
			}
			// rewinddir(3) sees the directory as it is now.
			before = c.Lists.Load()
			f.readNames(t, fh, nil)
			if n := c.Lists.Load() - before; n != 1 {
				t.Errorf("%s: rewound, %d questions to the masters, want 1", tc.what, n)
			}
		})
	}
}

// crowd is a directory of many files that are made as they are asked for.
type crowd struct {
	*fusetest.Client
	many int
}

func (c *crowd) List(_ context.Context, p string, _ client.ListOptions) iter.Seq2[*client.Entry, error] {
	return func(yield func(*client.Entry, error) bool) {
		until := time.Now().Add(time.Hour)
		for i := range c.many {
			e := &client.Entry{Path: shared.Join(p, fmt.Sprintf("f%07d", i)), Size: 1, MTime: fusetest.Born(), Tag: "1", BlockSize: block.DefaultBlockSize, ValidUntil: until}
			e.FileID[0], e.FileID[1], e.FileID[2] = byte(i), byte(i>>8), byte(i>>16)
			e.Ticket = &block.Ticket{Path: e.Path[1:], Tag: e.Tag, Length: 1, BlockSize: e.BlockSize, FileID: e.FileID}
			if !yield(e, nil) {
				return
			}
		}
	}
}

// TestHugeDirectory lists a directory in bounded memory: 60,000 files, or as
// many as MILLRACE_TEST_DIRECTORY says (1000000 is what is promised).
func TestHugeDirectory(t *testing.T) {
	many := 60_000
	if s := os.Getenv("MILLRACE_TEST_DIRECTORY"); s != "" {
		var err error
		if many, err = strconv.Atoi(s); err != nil {
			t.Fatal("MILLRACE_TEST_DIRECTORY: ", err)
		}
	}
	c := &crowd{fusetest.NewClient(time.Hour), many}
	c.Put("/d/x", 1, "v1")
	f := newRig(t, c)
	f.ListedNodes = 20_000
	d, st := f.lookup(t, kernel.RootID, "d")
	if st != gofuse.OK {
		t.Fatal(st)
	}
	var od gofuse.OpenOut
	if st := f.raw.OpenDir(nil, &gofuse.OpenIn{NodeId: d.NodeId}, &od); st != gofuse.OK {
		t.Fatal(st)
	}
	buf := make([]byte, 128<<10)
	seen, nodes := 0, 0
	var top uint64
	var mem runtime.MemStats
	for off := uint64(0); ; {
		list := gofuse.NewDirEntryList(buf, off)
		if st := f.raw.ReadDirPlus(nil, &gofuse.ReadIn{Fh: od.Fh, Offset: off}, list); st != gofuse.OK {
			t.Fatal(st)
		}
		entries, outs, err := gofuse.ParseDirLookupEntries(list.Bytes())
		if err != nil {
			t.Fatal(err)
		}
		if len(entries) == 0 {
			break
		}
		for i, e := range entries {
			off = e.Off
			if strings.HasPrefix(e.Name, "f") {
				if want := fmt.Sprintf("f%07d", seen); e.Name != want {
					t.Fatalf("entry %d is %s", seen, e.Name)
				}
				seen++
			}
			if outs[i].NodeId != 0 {
				nodes++
			}
		}
		if seen%10 == 0 {
			runtime.ReadMemStats(&mem)
			top = max(top, mem.HeapAlloc)
		}
	}
	t.Logf("%d files, at most %d MiB of heap", seen, top>>20)
	if seen != many {
		t.Errorf("%d of %d files", seen, many)
	}
	if want := min(many, f.ListedNodes-2); nodes != want { // beside the root and the directory
		t.Errorf("%d nodes were given out, want %d", nodes, want)
	}
	if n, limit := f.Entries.Bytes(), int(f.EntryCache); n > limit {
		t.Errorf("%d bytes of entries are kept, the bound is %d", n, limit)
	}
	// What the listing gave no node for is looked up when it is used.
	c.Put(fmt.Sprintf("/d/f%07d", many-1), 1, "1")
	if out, st := f.lookup(t, d.NodeId, fmt.Sprintf("f%07d", many-1)); st != gofuse.OK || out.NodeId == 0 {
		t.Error(st, out.NodeId)
	}
	f.raw.ReleaseDir(&gofuse.ReleaseIn{Fh: od.Fh})
}
