package writes

import (
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"millrace/api"
	"millrace/block"
	"millrace/cacheworker/internal/sender"
	"millrace/internal/errs"
	"millrace/internal/wait"
	"millrace/ufs"
)

// evenServer takes only uploads whose parts have one size, as R2 does. It keeps no bytes.
type evenServer struct {
	ufs.Uploader

	says bool // it is known for that

	mu       sync.Mutex
	uploads  int
	complete int64
}

func (e *evenServer) Begin(_ context.Context, d ufs.Draft) (ufs.Upload, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.uploads++
	return ufs.Upload{Draft: d, ID: "id", EqualParts: e.says}, nil
}

func (*evenServer) PutPart(_ context.Context, _ ufs.Upload, _ int, _ io.ReaderAt, size int64) (string, error) {
	return strconv.FormatInt(size, 10), nil
}

func (*evenServer) CopyPart(_ context.Context, _ ufs.Upload, _ int, _ ufs.Object, e block.Extent) (string, error) {
	return strconv.FormatInt(e.Length, 10), nil
}

func (*evenServer) Abort(context.Context, ufs.Upload) error { return nil }

func (e *evenServer) Complete(_ context.Context, _ ufs.Upload, _ string, receipts []string, size int64) (ufs.Info, error) {
	if len(slices.Compact(receipts[:len(receipts)-1])) > 1 || len(receipts) > 10_000 {
		return ufs.Info{}, ufs.ErrUploadLost
	}
	e.complete = size
	return ufs.Info{Tag: "new", Size: size}, nil
}

func TestPartsOfOneSize(t *testing.T) {
	for _, tc := range []struct {
		size        int64
		early, says bool // a part is sent before the size is known
		uploads     int
	}{
		{63 << 30, false, false, 1},
		{63 << 30, true, true, 1},
		{63 << 30, true, false, 2},
		{200 << 30, true, true, 2},
	} {
		withCapacity(t, 2*sender.SmallPart, func(t *testing.T, r *rig) {
			t.Helper()
			server := &evenServer{says: tc.says}
			r.parts = server
			first := "x"
			if tc.early {
				first = strings.Repeat("x", sender.SmallPart)
			}
			r.says(errors.Join(
				r.write("a", first),
				r.once("a", &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_TRUNCATE, Number: 2, Offset: tc.size}, ""),
				r.commitBy(&api.DraftRequest{Op: api.DraftOp_DRAFT_OP_COMMIT, Number: 2}, false)), "")
			if server.complete != tc.size || server.uploads > tc.uploads {
				t.Errorf("%+v: %d bytes in %d uploads", tc, server.complete, server.uploads)
			}
		})
	}
}

// slowServer takes a second for a request, and carries it out also if the sender has given up.
// As in S3, a part that arrives after the abort stays. A copy is refused at once.
type slowServer struct {
	ufs.Uploader

	begun, left atomic.Bool
}

func (s *slowServer) request(ctx context.Context) error {
	time.AfterFunc(time.Second-time.Millisecond, func() {
		s.begun.Store(true)
		s.left.Store(true)
	})
	return wait.For(ctx, time.Second)
}

func (s *slowServer) Begin(ctx context.Context, d ufs.Draft) (ufs.Upload, error) {
	u := ufs.Upload{Draft: d, ID: "id"}
	if d.Amends {
		return u, nil // synctest's clock would stand still while the second part waits for a mutex
	}
	if err := s.request(ctx); err != nil {
		return ufs.Upload{}, err
	}
	return u, nil
}

func (s *slowServer) PutPart(ctx context.Context, _ ufs.Upload, _ int, _ io.ReaderAt, _ int64) (string, error) {
	return "receipt", s.request(ctx)
}

func (*slowServer) CopyPart(ctx context.Context, _ ufs.Upload, _ int, _ ufs.Object, _ block.Extent) (string, error) {
	return "", errors.Join(wait.For(ctx, time.Millisecond), errs.Permission)
}

func (s *slowServer) Abort(context.Context, ufs.Upload) error {
	s.left.Store(false)
	return nil
}

func TestNoRequestOutlastsTheAbort(t *testing.T) {
	discardAfter := func(d time.Duration) func(*rig) {
		return func(r *rig) {
			r.says(r.write("a", strings.Repeat("x", sender.SmallPart)), "")
			time.Sleep(d)
			r.says(r.once("a", &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_DISCARD}, ""), "")
		}
	}
	for name, end := range map[string]func(*rig){
		"discarded while the upload is begun": discardAfter(500 * time.Millisecond),
		"discarded while a part is sent":      discardAfter(1500 * time.Millisecond),
		"another part fails": func(r *rig) {
			in := &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_WRITE, Number: 1, Tag: []byte("old"), BaseLength: sender.SmallPart, Offset: sender.SmallPart}
			r.says(r.once("a", in, "x"), "")
			in.Op = api.DraftOp_DRAFT_OP_COMMIT
			r.says(r.commitBy(in, false), "permission")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCapacity(t, 2*sender.SmallPart, func(t *testing.T, r *rig) {
				t.Helper()
				server := &slowServer{}
				r.parts = server
				end(r)
				r.endsWith("")
				if !server.begun.Load() || server.left.Load() {
					t.Errorf("an upload was begun: %v; it is left: %v", server.begun.Load(), server.left.Load())
				}
			})
		})
	}
}

// farServer takes a second for each part, however many there are, and keeps no bytes.
type farServer struct {
	evenServer

	slower        time.Duration
	running, most int
}

func (f *farServer) PutPart(ctx context.Context, _ ufs.Upload, _ int, _ io.ReaderAt, _ int64) (string, error) {
	f.add(1)
	defer f.add(-1)
	return "receipt", wait.For(ctx, time.Second+f.slower)
}

func (f *farServer) add(n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.running += n
	f.most = max(f.most, f.running)
}

func TestUploadWindow(t *testing.T) {
	for name, tc := range map[string]struct {
		parts       int64
		throttled   bool
		least, most int // parts at once
		within      time.Duration
	}{
		"grows while the store keeps up":       {parts: 2000, least: 150, most: sender.MaxRequests, within: 16 * time.Second},
		"shrinks when the store throttles":     {parts: 16, throttled: true, least: 1, most: 10, within: 3 * time.Second},
		"the last part waits for no other one": {parts: 2, least: 2, most: 2, within: 1500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			withCapacity(t, 2*sender.SmallPart, func(t *testing.T, r *rig) {
				t.Helper()
				server := &farServer{}
				if r.parts = server; tc.throttled {
					r.s.Throttled(1)
				}
				began := time.Now()
				r.says(r.write("a", strings.Repeat("x", sender.SmallPart)), "")
				synctest.Wait() // the first part is under way
				r.says(errors.Join(
					r.once("a", &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_TRUNCATE, Number: 2, Offset: tc.parts * sender.SmallPart}, ""),
					r.commitBy(&api.DraftRequest{Op: api.DraftOp_DRAFT_OP_COMMIT, Number: 2}, false)), "")
				if took := time.Since(began); server.most < tc.least || server.most > tc.most || took > tc.within {
					t.Errorf("%d parts at once, in %v", server.most, took)
				}
			})
		})
	}
}

func TestCommitStallsBehindItsOwnParts(t *testing.T) {
	withCapacity(t, 2*sender.SmallPart, func(t *testing.T, r *rig) {
		t.Helper()
		r.parts = &farServer{slower: time.Hour}
		r.s.Throttled(1)
		window := int64(r.s.sender.Window(1))
		r.says(r.write("a", strings.Repeat("x", sender.SmallPart)), "")
		synctest.Wait() // the first part is under way, and the last one will find the window full
		r.says(r.once("a", &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_TRUNCATE, Number: 2, Offset: (window + 1) * sender.SmallPart}, ""), "")
		began := time.Now()
		r.says(r.commitBy(&api.DraftRequest{Op: api.DraftOp_DRAFT_OP_COMMIT, Number: 2}, false), "no progress")
		if took := time.Since(began); took > 2*time.Minute {
			t.Errorf("the writer waited for %v", took)
		}
	})
}
