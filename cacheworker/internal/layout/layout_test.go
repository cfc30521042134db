package layout

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/wait"
)

const page = block.PageSize

// leader has single bytes at some offsets, and names three in one answer.
type leader struct {
	bytes    []int64
	holes    int64
	changing bool
	err      error
	calls    int
}

func (l *leader) table() *Table {
	return NewTable(Config{InTree: func(uint64, string) bool { return true }, Extents: l.extents})
}

func (l *leader) extents(_ context.Context, _ *block.Ticket, e block.Extent) (*api.ExtentsReply, error) {
	l.calls++
	reply := &api.ExtentsReply{End: e.End(), Holes: l.holes, Changing: l.changing}
	for _, off := range l.bytes {
		switch {
		case off < e.Offset || off >= reply.GetEnd():
		case len(reply.GetExtents()) == 3:
			reply.End = off
		default:
			reply.Extents = append(reply.Extents, &api.TreeExtent{Offset: off, Length: 1, Stride: 1})
		}
	}
	return reply, l.err
}

func TestPartsAreWholePages(t *testing.T) {
	t.Parallel()
	l := &leader{holes: minSize, bytes: []int64{2*page - 1, 2 * page, 5 * page, 5*page + 2, 5*page + 4, 5*page + 6, 40 * page}}
	var got []string
	for part := range l.table().Parts(t.Context(), &block.Ticket{Length: 40*page + page/2}, block.Extent{Offset: page / 2, Length: 40 * page}) {
		got = append(got, fmt.Sprint(float64(part.End())/float64(page), part.Hole))
	}
	if want := "[1 true 3 false 5 true 6 false 40 true 40.5 false]"; fmt.Sprint(got) != want {
		t.Errorf("the parts end at the pages %v, want %v", got, want)
	}
}

func TestEditedVersionBecomesOrdinary(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := &leader{changing: true, err: errs.Unavailable}
		table, file := l.table(), &block.Ticket{Length: minSize}
		want := func(ordinary bool, calls int) {
			t.Helper()
			for range 2 {
				if got := table.First(t.Context(), file, block.Extent{Length: 1}).Layout == nil; got != ordinary || l.calls != calls {
					t.Fatalf("ordinary is %v after %d calls", got, l.calls)
				}
			}
		}
		want(true, 1)
		l.err = nil
		must.OK(t, wait.For(t.Context(), askPause))
		want(false, 2)
		l.err = errs.Stale
		must.OK(t, wait.For(t.Context(), changingFor))
		want(false, 3)
		l.err, l.changing = nil, false
		must.OK(t, wait.For(t.Context(), askPause))
		want(true, 4)

		l.changing, file.FileID = true, block.FileID{1}
		for range maxPasses*minSize/page + 1 {
			want(false, 5)
			table.CountPage(file)
		}
		want(true, 5)
	})
}
