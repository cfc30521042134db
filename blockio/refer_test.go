package blockio

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"millrace/block"
	"millrace/internal/errs"
)

type referrer struct {
	Handler

	refer func(block.WorkerID, ReferRequest) []Referral
}

func (r referrer) Refer(_ context.Context, _ *block.Ticket, asker block.WorkerID, req ReferRequest) ([]Referral, error) {
	return r.refer(asker, req), nil
}

func TestRefer(t *testing.T) {
	tk, longest := ticketOf("f", 2*block.PageSize+7), block.WorkerID(strings.Repeat("w", maxIDText))
	geo, answers := tk.Geometry(), make(chan []Referral, 1)
	req := ReferRequest{Extent: geo.PagesExtent(1, 3), Priority: PriorityLoad, ReadThrough: true, Slowest: Lag{longest, time.Second}}
	server, client := DefaultServerConfig(), DefaultClientConfig()
	server.MaxHandles, client.WorkerID = 1, "asker" // each request must give its room back
	c := startServer(t, "tcp", server, referrer{refer: func(asker block.WorkerID, got ReferRequest) []Referral {
		if asker != "asker" || got != req {
			t.Errorf("%q has asked for %+v", asker, got)
		}
		return <-answers
	}}).dialWith(t, client)

	for _, e := range []block.Extent{{Offset: tk.Length, Length: 1}, {Offset: -1, Length: 1}, {Length: 1 << 32}} {
		if _, err := c.Refer(t.Context(), tk, ReferRequest{Extent: e}); !errors.Is(err, errs.Invalid) {
			t.Errorf("%v: %v", e, err)
		}
	}
	if _, err := c.Refer(t.Context(), tk, ReferRequest{Slowest: Lag{Worker: longest + "w"}}); !errors.Is(err, errs.Invalid) {
		t.Errorf("a long ID: %v", err)
	}
	a, b := Referral{geo.Page(1), longest, 3}, Referral{geo.Page(2), longest, 0}
	for name, wrong := range map[string][]Referral{"none": nil, "too short": {a}, "too long": {a, a}, "a split page": {b, a}} {
		answers <- wrong
		if _, err := c.Refer(t.Context(), tk, req); !errors.Is(err, errs.Corrupt) {
			t.Errorf("%s: %v", name, err)
		}
	}
	answers <- []Referral{a, b}
	if got, err := c.Refer(t.Context(), tk, req); err != nil || !slices.Equal(got, []Referral{a, b}) {
		t.Errorf("got %+v, %v", got, err)
	}
}
