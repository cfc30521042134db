package report

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"millrace/api"
	"millrace/cacheworker/internal/report/reporttest"
	"millrace/internal/errs"
	"millrace/internal/must"
)

// marked returns a worker that was restarted after a leader had given it a mark.
func marked(t *testing.T) (*rig, *reporttest.Master) {
	t.Helper()
	m := reporttest.NewMaster()
	m.Mark = &api.HistoryMark{ClusterId: m.Cluster, Epoch: 7, Index: 9}
	addr := reporttest.Serve(t, m)
	r := newRig(t, t.TempDir(), addr)
	must.Eventually(t, "the registration", r.isKnown)
	r.stop()
	m.Set(func() { m.Down = true })
	r = newRig(t, r.dir, addr)
	if seen := r.masters.standing.mark(); seen.GetEpoch() != 7 || seen.GetIndex() != 9 {
		t.Fatalf("after a restart the mark is %v", seen)
	}
	return r, m
}

// refuses waits for a refusal, and checks that no call is made under it.
func (r *rig) refuses(t *testing.T, kind errs.Kind) {
	t.Helper()
	must.Eventually(t, "the refusal", func() bool { return errors.Is(r.masters.Refusal(), kind) })
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	err := r.masters.CallLeader(ctx, func(context.Context, *grpc.ClientConn) error { return nil })
	if !errors.Is(err, errs.Unavailable) || !strings.Contains(err.Error(), r.masters.Refusal().Error()) {
		t.Errorf("a call under a refusal: %v", err)
	}
}

func TestMastersFromAnOldImage(t *testing.T) {
	r, m := marked(t)
	m.Set(func() { m.Refuses, m.Down, m.Mounts = errs.Stale, false, &api.Mounts{Version: 99} })
	r.refuses(t, errs.Stale)
	if v := r.HeartbeatRequest().GetMountsVersion(); v != 0 {
		t.Errorf("the worker has taken their mount table %d", v)
	}
	m.Set(func() { m.Refuses, m.Mark = nil, &api.HistoryMark{Epoch: 8, Index: 20} })
	must.Eventually(t, "the right masters are obeyed", func() bool { return r.masters.Refusal() == nil })
}

func TestADamagedMarkIsNone(t *testing.T) {
	dir := t.TempDir()
	must.OK(t, os.WriteFile(filepath.Join(dir, historyFile), []byte(`{"index": "9", "epo`), 0o600))
	if seen := loadStanding(dir, slog.New(slog.DiscardHandler)).mark(); seen.GetIndex() != 0 {
		t.Errorf("the mark is %v", seen)
	}
}

func TestADuplicateStaysOut(t *testing.T) {
	r, m := marked(t)
	m.Set(func() { m.Down, m.Refuses = false, errs.Exists })
	r.refuses(t, errs.Exists)
	m.Set(func() { m.Refuses = nil })
	must.Eventually(t, "it says so itself", func() (says bool) {
		m.Set(func() { says = m.LastBeat.GetDuplicate() })
		return says
	})
	r.refuses(t, errs.Exists)
}
