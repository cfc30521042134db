package loadjob

import (
	"context"
	"errors"
	"iter"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"millrace/block"
	"millrace/internal/errs"
)

const testBlock = block.MinBlockSize

func ticket(path string, length int64) *block.Ticket {
	t := &block.Ticket{MountID: 1, Path: strings.TrimPrefix(path, "/"), Tag: "v1", Length: length, BlockSize: testBlock}
	t.FileID = t.Derive()
	return t
}

// listing is a Source over a sorted list of files.
type listing struct {
	files []FileEntry
	err   error            // after the last file
	gone  map[string]error // of paths that cannot be listed
}

func (l listing) List(_ context.Context, path, _, after string) iter.Seq2[FileEntry, error] {
	return func(yield func(FileEntry, error) bool) {
		if err := l.gone[path]; err != nil {
			yield(FileEntry{}, err)
			return
		}
		for _, f := range l.files {
			below := path == "/" || f.Path == path || strings.HasPrefix(f.Path, path+"/")
			if below && f.Path > after && !yield(f, nil) {
				return
			}
		}
		if l.err != nil {
			yield(FileEntry{}, l.err)
		}
	}
}

// none is for tests in which nothing fails, or that do not ask.
func none(Failure) {}

func planned(t *testing.T, job Job, src Source) []string {
	t.Helper()
	var got []string
	var number uint64
	err := Plan(t.Context(), job, src, func(i *Item) error {
		if number++; i.Number != number {
			t.Errorf("item %d has number %d", number, i.Number)
		}
		got = append(got, i.Path()+i.Extent().String())
		return nil
	}, func(f Failure) { got = append(got, f.String()) })
	if err != nil {
		t.Fatal(err)
	}
	return got
}

func TestPlan(t *testing.T) {
	const b = testBlock
	src := listing{files: []FileEntry{
		{Path: "/a", Ticket: ticket("/a", 0)},
		{Path: "/b/x", Ticket: ticket("/b/x", 1)},
		{Path: "/b/y", Ticket: ticket("/b/y", 2*b+7)},
		{Path: "/c", Ticket: ticket("/c", b)},
	}}
	tests := []struct {
		name string
		job  Job
		want []string
	}{
		{"all", Job{Paths: []string{"/"}}, []string{"/a[0,0)", "/b/x[0,1)", "/b/y[0,262144)", "/b/y[262144,524288)", "/b/y[524288,524295)", "/c[0,262144)"}},
		{"a file", Job{Paths: []string{"/b/x"}}, []string{"/b/x[0,1)"}},
		{"resumed", Job{Paths: []string{"/"}, Cursor: Cursor{0, "/b/x"}}, []string{"/b/y[0,262144)", "/b/y[262144,524288)", "/b/y[524288,524295)", "/c[0,262144)"}},
		{"resumed in the second path", Job{Paths: []string{"/c", "/b"}, Cursor: Cursor{1, "/b/y"}}, nil},
		{"covered paths are listed once", Job{Paths: []string{"/b/x", "/b", "/c", "/c", "/b/y"}}, []string{"/b/x[0,1)", "/b/y[0,262144)", "/b/y[262144,524288)", "/b/y[524288,524295)", "/c[0,262144)"}},
		{"resumed at the end", Job{Paths: []string{"/"}, Cursor: Cursor{1, ""}}, nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if d := cmp.Diff(tt.want, planned(t, tt.job, src)); d != "" {
				t.Error(d)
			}
		})
	}
}

// TestPlanGoesOn: what cannot be listed is told at its place, and all the rest
// is planned.
func TestPlanGoesOn(t *testing.T) {
	src := listing{
		files: []FileEntry{
			{Path: "/a/1", Ticket: ticket("/a/1", 1)},
			{Path: "/a/lost", Err: errs.E(errs.Permission, "list", "a/lost", nil)},
			{Path: "/a/x//y", Err: errs.E(errs.Unsupported, "list", "a/x//y", errors.New("an empty name"))},
			{Path: "/a/z", Ticket: ticket("/a/z", 2)},
			{Path: "/c", Ticket: ticket("/c", 3)},
		},
		gone: map[string]error{"/b": errs.E(errs.NotFound, "stat", "/b", nil)},
	}
	want := []string{"/a/1[0,1)", "/a/lost: permission denied", "/a/x//y: an empty name", "/a/z[0,2)", "/b: not found", "/c[0,3)"}
	if d := cmp.Diff(want, planned(t, Job{Paths: []string{"/a", "/b", "/c"}}, src)); d != "" {
		t.Error(d)
	}
}

func TestPlanErrors(t *testing.T) {
	ok := FileEntry{Path: "/a", Ticket: ticket("/a", 1)}
	boom := errors.New("boom")
	tests := []struct {
		name string
		src  listing
		emit error
		want error
	}{
		{"emit", listing{files: []FileEntry{ok}}, boom, boom},
		{"order", listing{files: []FileEntry{ok, ok}}, nil, errs.Internal},
		{"no ticket", listing{files: []FileEntry{{Path: "/a"}}}, nil, errs.Internal},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			err := Plan(t.Context(), Job{Paths: []string{"/"}}, tt.src, func(*Item) error { return tt.emit }, none)
			if !errors.Is(err, tt.want) {
				t.Errorf("got %v, want %v", err, tt.want)
			}
		})
	}
}

// lookListing is a listing whose files settle when the clock has passed at.
type lookListing struct {
	listing
	at    time.Time
	looks int
	err   error
}

func (l *lookListing) Look(_ context.Context, path string) (FileEntry, error) {
	l.looks++
	if l.err != nil {
		return FileEntry{}, l.err
	}
	t := ticket(path, 1)
	t.Unsettled = time.Now().Before(l.at)
	return FileEntry{Path: path, Ticket: t}, nil
}

func TestPlanWaitsForUnsettledFiles(t *testing.T) {
	tests := []struct {
		name      string
		settles   time.Duration
		err       error
		looks     int
		wait      time.Duration
		unsettled bool
	}{
		{"settled when looked at again", 0, nil, 1, 0, false},
		{"settled after a wait", time.Second, nil, 2, settleWait, false},
		{"never settled", time.Hour, nil, settleTries, (settleTries - 1) * settleWait, true},
		{"gone", 0, errs.NotFound, 1, 0, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				e := FileEntry{Path: "/a", Ticket: ticket("/a", 1)}
				e.Ticket.Unsettled = true
				src := &lookListing{files: []FileEntry{e}, at: start.Add(tt.settles), err: tt.err}
				var got []*Item
				if err := Plan(t.Context(), Job{Paths: []string{"/"}}, src, func(i *Item) error { got = append(got, i); return nil }, none); err != nil {
					t.Fatal(err)
				}
				if src.looks != tt.looks || time.Since(start) != tt.wait || len(got) != 1 || got[0].Ticket.Unsettled != tt.unsettled {
					t.Errorf("%d looks in %v, items %+v", src.looks, time.Since(start), got)
				}
			})
		})
	}
}
