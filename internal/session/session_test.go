package session

import (
	"context"
	"errors"
	"slices"
	"testing"

	"google.golang.org/grpc"

	"millrace/internal/errs"
	"millrace/internal/must"
)

// newKeeper returns a keeper whose sessions count from 1, and whose calls are repeated until they
// succeed.
func newKeeper() *Keeper {
	var last uint64
	return NewKeeper(func(ctx context.Context, attempt Attempt) error {
		for attempt(ctx, nil) != nil {
			continue
		}
		return nil
	}, func(context.Context, *grpc.ClientConn) (uint64, error) { last++; return last, nil })
}

func TestChangeAcrossAnExpiry(t *testing.T) {
	expired := errors.New("expired")
	for name, c := range map[string]struct {
		answers []error
		stamps  []Stamp
		want    error
	}{
		"a repetition keeps its stamp":  {[]error{errs.Timeout, nil}, []Stamp{{1, 1, 1}, {1, 1, 1}}, nil},
		"expired before":                {[]error{expired, nil}, []Stamp{{1, 1, 1}, {2, 2, 2}}, nil},
		"expired after a redirect":      {[]error{errs.NotLeader, expired, nil}, []Stamp{{1, 1, 1}, {1, 1, 1}, {2, 2, 2}}, nil},
		"expired after a lost answer":   {[]error{errs.Timeout, expired}, []Stamp{{1, 1, 1}, {1, 1, 1}}, ErrUncertain},
		"the next session expires, too": {[]error{expired, expired}, []Stamp{{1, 1, 1}, {2, 2, 2}}, ErrUncertain},
	} {
		var stamps []Stamp
		err := newKeeper().Change(t.Context(), func(_ context.Context, _ *grpc.ClientConn, s Stamp) (bool, error) {
			stamps = append(stamps, s)
			if answer := c.answers[len(stamps)-1]; !errors.Is(answer, expired) {
				return false, answer
			}
			return true, nil
		})
		if !errors.Is(err, c.want) || !slices.Equal(stamps, c.stamps) {
			t.Errorf("%s: %v with the stamps %v, want %v with %v", name, err, stamps, c.want, c.stamps)
		}
	}
}

func TestFloorWaitsForTheOldestChange(t *testing.T) {
	k := newKeeper()
	var stamps []Stamp
	change := func(meanwhile func()) {
		must.OK(t, k.Change(t.Context(), func(_ context.Context, _ *grpc.ClientConn, s Stamp) (bool, error) {
			stamps = append(stamps, s)
			meanwhile()
			return false, nil
		}))
	}
	change(func() {
		change(func() {})
		change(func() {})
	})
	change(func() {})
	if want := []Stamp{{1, 1, 1}, {1, 2, 1}, {1, 3, 1}, {1, 4, 4}}; !slices.Equal(stamps, want) {
		t.Errorf("stamps %v, want %v", stamps, want)
	}
}
