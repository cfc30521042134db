package sender

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/progress"
	"millrace/internal/wait"
	"millrace/ufs"
)

const (
	stall = time.Minute
	text  = "each letter of this text is a part, and there are more than a window has"
)

// server takes parts of one byte, which are their own receipts.
type server struct {
	ufs.Uploader

	onPart     func(ctx context.Context, number int) error
	onComplete func(ctx context.Context) error

	mu                            sync.Mutex
	taken, aborted, running, most int
	abortedEarly                  bool
}

func (s *server) locked(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
}

func (*server) Begin(context.Context, ufs.Draft) (ufs.Upload, error) {
	return ufs.Upload{ID: "id"}, nil
}

func (s *server) PutPart(ctx context.Context, _ ufs.Upload, number int, body io.ReaderAt, size int64) (string, error) {
	s.locked(func() { s.running++; s.most = max(s.most, s.running) })
	defer s.locked(func() { s.running-- })
	data := make([]byte, size)
	err := ufs.ReadBody(body, data, 0)
	if err == nil && s.onPart != nil {
		err = s.onPart(ctx, number)
	}
	if err == nil {
		s.locked(func() { s.taken++ })
	}
	return string(data), err
}

func (s *server) Complete(ctx context.Context, _ ufs.Upload, _ string, receipts []string, _ int64) (_ ufs.Info, err error) {
	if s.onComplete != nil {
		err = s.onComplete(ctx)
	}
	return ufs.Info{Tag: strings.Join(receipts, "")}, err
}

func (s *server) Abort(context.Context, ufs.Upload) error {
	s.locked(func() { s.aborted, s.abortedEarly = s.aborted+1, s.running > 0 })
	return nil
}

// send uploads text. beforePart and source may be nil.
func send(t *testing.T, s *Sender, to *server, beforePart func(block.Extent) error, source io.ReaderAt) error {
	t.Helper()
	ctx, transfer := s.NewTransfer(t.Context())
	defer transfer.Cancel(nil)
	defer transfer.Watch()()
	if source == nil {
		source = strings.NewReader(text)
	}
	var held sync.WaitGroup
	defer held.Wait() // synctest reports what is never released
	info, err := transfer.Upload(ctx, File{Store: to, Size: int64(len(text)), Layout: 1, Part: func(e block.Extent) (Part, error) {
		if beforePart != nil {
			if err := beforePart(e); err != nil {
				return Part{}, err
			}
		}
		held.Add(1)
		return Part{Done: held.Done, Open: func() (io.ReaderAt, func()) {
			held.Add(1)
			return io.NewSectionReader(source, e.Offset, e.Length), held.Done
		}}, nil
	}})
	if err == nil && info.Tag != text {
		t.Errorf("the server has %q", info.Tag)
	}
	return err
}

// inOrder returns the errors one by one, and the last one for good.
func inOrder(all ...error) func(context.Context) error {
	return func(context.Context) error {
		err := all[0]
		all = all[min(1, len(all)-1):]
		return err
	}
}

func TestUploadsThatSucceed(t *testing.T) {
	var mu sync.Mutex
	var busyUntil time.Time
	for name, tc := range map[string]struct {
		server     *server
		beforePart func(block.Extent) error
	}{
		"the server is busy after each part": {server: &server{onPart: func(context.Context, int) error {
			mu.Lock()
			defer mu.Unlock()
			if time.Now().Before(busyUntil) {
				return errs.Throttled
			}
			busyUntil = time.Now().Add(stall / 2)
			return nil
		}}},
		"the completion fails at first": {server: &server{onComplete: inOrder(errs.Throttled, errs.Timeout, nil)}},
		"the completion takes long, with signs of progress": {server: &server{onComplete: func(ctx context.Context) error {
			for range 10 {
				time.Sleep(stall / 2)
				progress.Reporter(ctx)(progress.Step{})
			}
			return ctx.Err()
		}}},
		"the source is slow": {&server{}, func(block.Extent) error { time.Sleep(2 * stall); return nil }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				must.OK(t, send(t, New(stall), tc.server, tc.beforePart, nil))
				if tc.server.taken != len(text) || tc.server.aborted > 0 {
					t.Errorf("%d parts for %d, and %d aborts", tc.server.taken, len(text), tc.server.aborted)
				}
			})
		})
	}
}

func TestUploadsThatFail(t *testing.T) {
	hangs := func(ctx context.Context) error { return wait.For(ctx, time.Hour) }
	third := func(do func(context.Context) error) *server {
		return &server{onPart: func(ctx context.Context, number int) error {
			if number == 3 {
				return do(ctx)
			}
			return wait.For(ctx, time.Second)
		}}
	}
	for name, tc := range map[string]struct {
		server      *server
		beforePart  func(block.Extent) error
		source      io.ReaderAt
		want        error
		after       time.Duration
		unconfirmed bool
	}{
		"a part is refused":          {server: third(inOrder(errs.Permission)), want: errs.Permission},
		"a part hangs":               {server: third(hangs), want: errStalled, after: stall},
		"a part is always throttled": {server: third(inOrder(errs.Throttled)), want: errs.Throttled, after: stall},
		"the source fails":           {server: &server{}, beforePart: func(block.Extent) error { return errs.Corrupt }, want: errs.Corrupt},
		"a read fails": {
			server: &server{}, source: readerFunc(func([]byte, int64) (int, error) { return 0, errs.Unavailable }), want: errs.Unavailable,
		},
		"the completion hangs":           {server: &server{onComplete: hangs}, want: errStalled, after: stall, unconfirmed: true},
		"a conflict":                     {server: &server{onComplete: inOrder(errs.Throttled, errs.Stale)}, want: errs.Stale},
		"a conflict after a lost answer": {server: &server{onComplete: inOrder(errs.Timeout, errs.Stale)}, want: ufs.ErrOvertaken, unconfirmed: true},
		"a refusal after a lost answer":  {server: &server{onComplete: inOrder(errs.Timeout, errs.Permission)}, want: errs.Permission, unconfirmed: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				err := send(t, New(stall), tc.server, tc.beforePart, tc.source)
				if !errors.Is(err, tc.want) || errors.Is(err, ufs.ErrUnconfirmed) != tc.unconfirmed {
					t.Errorf("got %v, want %v; unconfirmed: %v", err, tc.want, tc.unconfirmed)
				}
				if took := time.Since(began); took < tc.after || took > tc.after+stall/4 {
					t.Errorf("it failed after %v, want %v", took, tc.after)
				}
				if tc.server.aborted != 1 || tc.server.abortedEarly {
					t.Errorf("%d aborts; with parts in flight: %v", tc.server.aborted, tc.server.abortedEarly)
				}
			})
		})
	}
}

// A request that is cut off may be carried out after the abort, and leave the upload in the bucket.
func TestCanceledUploadAwaitsASlowAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, transfer := New(stall).NewTransfer(t.Context())
		to := &server{onPart: func(ctx context.Context, _ int) error {
			transfer.Cancel(errs.Stale)
			return wait.For(ctx, 20*time.Second)
		}}
		_, err := transfer.Upload(ctx, File{Store: to, Size: 1, Layout: 1, Part: func(block.Extent) (Part, error) {
			return Part{Open: func() (io.ReaderAt, func()) { return strings.NewReader(text), func() {} }}, nil
		}})
		if !errors.Is(err, errs.Stale) || to.taken != 1 || to.aborted != 1 || to.abortedEarly {
			t.Errorf("%v; %d parts were answered, and %d aborts; with parts in flight: %v", err, to.taken, to.aborted, to.abortedEarly)
		}
	})
}

// The last files wait for their turn much longer than the stall timeout.
func TestFilesShareOneWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(stall)
		to := &server{onPart: func(ctx context.Context, _ int) error { return wait.For(ctx, stall*3/4) }}
		window := s.Window(0)
		var files sync.WaitGroup
		for range 30 {
			files.Go(func() {
				if err := send(t, s, to, nil, nil); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		var first int
		to.locked(func() { first = to.running })
		if files.Wait(); first != window || to.most <= window || to.most > MaxRequests {
			t.Errorf("%d parts in flight at first, with a window of %d, and %d at most", first, window, to.most)
		}
	})
}

func TestPartsCoverAFile(t *testing.T) {
	for _, size := range []int64{0, 1, SmallPart, SmallPart + 1, MaxParts*SmallPart + 1, block.MaxWritten} {
		for _, l := range []Layout{0, Even(size, SmallPart), Even(size, SmallPart/2)} {
			off, count := int64(0), 0
			for number, e := range l.Parts(size) {
				count++
				if last, _ := l.PartAt(max(e.End()-1, 0)); number != count || last != count || e.Offset != off || e.Length > 5<<30 {
					t.Fatalf("layout %d at %d: part %d, %v", l, off, number, e)
				}
				off = e.End()
			}
			if off != size || count != l.Count(size) || count >= 10_000 {
				t.Errorf("layout %d of %d bytes: %d parts end at %d", l, size, count, off)
			}
		}
	}
}
