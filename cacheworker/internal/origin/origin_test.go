package origin

import (
	"context"
	"errors"
	"slices"
	"testing"

	"go.uber.org/goleak"

	"millrace/block"
	"millrace/internal/errs"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeOrigin has the bytes before end, and then fails with err, if that is set.
type fakeOrigin struct {
	end   int64
	err   error
	asked []block.Extent
}

func (o *fakeOrigin) Read(_ context.Context, req Request, _ Sink) (int64, error) {
	o.asked = append(o.asked, req.Extent)
	return req.Extent.Intersect(block.Extent{Length: o.end}).Length, o.err
}

func TestChain(t *testing.T) {
	whole, rest := block.Extent{Offset: 10, Length: 90}, block.Extent{Offset: 40, Length: 60}
	for name, tc := range map[string]struct {
		first, second fakeOrigin
		asked         []block.Extent // of the second
		n             int64
		err           error
	}{
		"the first has all":      {first: fakeOrigin{end: 100}, n: 90},
		"the first has nothing":  {second: fakeOrigin{end: 100}, asked: []block.Extent{whole}, n: 90},
		"the first has a part":   {first: fakeOrigin{end: 40}, second: fakeOrigin{end: 100}, asked: []block.Extent{rest}, n: 90},
		"an error ends the miss": {first: fakeOrigin{end: 40, err: errs.Stale}, second: fakeOrigin{end: 100}, n: 30, err: errs.Stale},
		"none has the rest":      {first: fakeOrigin{end: 40}, asked: []block.Extent{rest}, n: 30, err: errs.Unavailable},
	} {
		n, err := Chain{&tc.first, &tc.second}.Read(t.Context(), Request{Extent: whole}, nil)
		if n != tc.n || !errors.Is(err, tc.err) || !slices.Equal(tc.second.asked, tc.asked) {
			t.Errorf("%s: %d bytes, %v; the second origin was asked for %v", name, n, err, tc.second.asked)
		}
	}
}
