package client

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"millrace/api"
	"millrace/internal/errs"
)

// fakePending answers with its replies in turn, and repeats the last one.
type fakePending struct {
	api.UnimplementedPendingServiceServer

	master   *fakeMaster
	flushes  []*api.FlushReply
	pages    map[string]*api.ListPendingReply // by cursor
	discards []*api.DiscardPendingReply
	marks    []uint64
}

func nextReply[T any](m *fakeMaster, list *[]T) (reply T) {
	m.set(func() {
		if reply = (*list)[0]; len(*list) > 1 {
			*list = (*list)[1:]
		}
	})
	return reply
}

func (f *fakePending) Flush(_ context.Context, r *api.FlushRequest) (*api.FlushReply, error) {
	if err := f.master.begin(); err != nil {
		return nil, err
	}
	f.master.set(func() { f.marks = append(f.marks, r.GetMark()) })
	return nextReply(f.master, &f.flushes), nil
}

func (f *fakePending) ListPending(_ context.Context, r *api.ListPendingRequest) (*api.ListPendingReply, error) {
	if page := f.pages[string(r.GetAfter())]; page != nil {
		return page, nil
	}
	return nil, errs.Errorf(errs.Unsupported, "no such page")
}

func (f *fakePending) DiscardPending(context.Context, *api.DiscardPendingRequest) (*api.DiscardPendingReply, error) {
	return nextReply(f.master, &f.discards), nil
}

func (f *fakePending) serve(t *testing.T) []string {
	t.Helper()
	f.master = newFakeMaster()
	f.master.pending = f
	f.master.serve(t, "127.0.0.1:0")
	return []string{f.master.addr}
}

func TestFlushKeepsItsMarkUnderANewLeader(t *testing.T) {
	first := &fakePending{flushes: []*api.FlushReply{{Mark: 7, Keys: 2, Bytes: 10, Cause: "away"}}}
	second := &fakePending{flushes: []*api.FlushReply{{Mark: 7, Done: true}}}
	cl := dial(t, slices.Concat(first.serve(t), second.serve(t)))
	var told []FlushProgress
	err := cl.Flush(t.Context(), "/m", FlushOptions{Progress: func(p FlushProgress) {
		told = append(told, p)
		first.master.set(func() { first.master.leader = second.master.addr })
	}})
	if err != nil || !cmp.Equal(told, []FlushProgress{{Changes: 2, Bytes: 10, Cause: "away", Mark: 7}}) || !cmp.Equal(second.marks, []uint64{7}) {
		t.Errorf("%v; progress %v; the new leader got the marks %v", err, told, second.marks)
	}
}

func TestFlushThatIsGivenUpSaysWhatWaits(t *testing.T) {
	f := &fakePending{flushes: []*api.FlushReply{{Mark: 7, Keys: 2, Bytes: 10, Cause: "connection refused"}}}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := dial(t, f.serve(t)).Flush(ctx, "/m", FlushOptions{Progress: func(FlushProgress) { cancel() }})
	if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "2 changes (10 B) pending; uploads fail: connection refused") {
		t.Error(err)
	}
}

func TestFlushNamesWhatFailed(t *testing.T) {
	conflict := &api.PendingKey{Path: []byte("/m/a"), State: api.PendingKey_STATE_CONFLICT, SavedAs: []byte("/m/saved")}
	refused := &api.PendingKey{Path: []byte("/m/b\n"), State: api.PendingKey_STATE_REFUSED, Reason: []byte("denied")}
	f := &fakePending{flushes: []*api.FlushReply{
		{Done: true, Failed: []*api.PendingKey{conflict}},
		{Done: true, Failed: []*api.PendingKey{refused, conflict, conflict, conflict}, MoreFailed: true},
	}}
	cl := dial(t, f.serve(t))
	err := cl.Flush(t.Context(), "/m", FlushOptions{})
	if !errors.Is(err, ErrStale) || err.Error() != "flush /m: /m/a was changed by somebody else, and our version is at /m/saved" {
		t.Error(err)
	}
	err = cl.Flush(t.Context(), "/m", FlushOptions{})
	failure, ok := errors.AsType[*FlushError](err)
	if !ok || !errors.Is(err, ErrPermission) || len(failure.Failed) != 4 || failure.Failed[0].State != PendingRefused ||
		!strings.HasPrefix(err.Error(), `flush /m: "/m/b\n" is refused: denied; `) || !strings.HasSuffix(err.Error(), "and over 1 more") {
		t.Error(err)
	}
}

func TestPendingGoesOnAfterAnEmptyPage(t *testing.T) {
	f := &fakePending{pages: map[string]*api.ListPendingReply{
		"":  {Cursor: []byte("1")},
		"1": {Keys: []*api.PendingKey{{Path: []byte("/a"), State: api.PendingKey_STATE_OPEN}}, Cursor: []byte("2")},
	}}
	var got []string
	for c, err := range dial(t, f.serve(t)).Pending(t.Context(), "/") {
		got = append(got, c.Path+" "+c.State+" "+errs.KindOf(err).String())
	}
	if want := []string{"/a open unknown error", "  not supported"}; !cmp.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestDiscardPendingIsRepeatedUntilItIsDone(t *testing.T) {
	key := []*api.PendingKey{{Path: []byte("/a")}}
	f := &fakePending{discards: []*api.DiscardPendingReply{{Discarded: key}, {}, {Discarded: key, Done: true}}}
	told := 0
	n, err := dial(t, f.serve(t)).DiscardPending(t.Context(), "/", DiscardOptions{Discarded: func(PendingChange) { told++ }})
	if n != 2 || told != 2 || err != nil {
		t.Errorf("%d discarded, %d told: %v", n, told, err)
	}
}

func TestFlushFailsIfOthersFailuresFillTheReply(t *testing.T) {
	f := &fakePending{flushes: []*api.FlushReply{{Done: true, MoreFailed: true}}}
	if err := dial(t, f.serve(t)).Flush(t.Context(), "/", FlushOptions{}); err == nil {
		t.Error("the flush has succeeded")
	}
}
