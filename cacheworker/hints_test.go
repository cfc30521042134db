package cacheworker

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/size"
	"millrace/ufs"
)

func soon(length int64) blockio.PrefetchOptions {
	return blockio.PrefetchOptions{Length: length, Priority: blockio.PriorityLoad}
}

// hint sends hints, and waits for their fetches.
func (r *rig) hint(o blockio.PrefetchOptions, tickets ...*block.Ticket) {
	r.t.Helper()
	must.OK(r.t, r.conn.Prefetch(r.t.Context(), tickets, o))
	must.OK(r.t, r.w.fetcher.Backlog.WaitBelow(r.t.Context(), 1, 1))
}

func TestHintsFetchBeginningsOnce(t *testing.T) {
	r := newRig(t, rigOptions{})
	small, large := r.store.put("small", "v1", 1000), r.store.put("large", "v1", 3*mib)
	r.hint(soon(mib), small, large, large)
	r.fetched(2, mib+1000)
	r.hint(soon(mib), small, large)
	r.mustRead(small, small.Geometry().Whole())
	r.fetched(0, 0)
	if n := r.unusedReadAhead(); n != mib {
		t.Errorf("%d bytes count as unused, want those of the unread file", n)
	}
}

func TestRefusedHintDoesNotStopOthers(t *testing.T) {
	r := newRig(t, rigOptions{})
	good, bad := r.store.put("good", "v1", 1000), r.store.put("bad", "v1", 7)
	bad.Expiry = time.Now().Add(-24 * time.Hour)
	if err := r.conn.Prefetch(t.Context(), []*block.Ticket{bad, good}, soon(mib)); !errors.Is(err, errs.Permission) {
		t.Errorf("an expired ticket: %v", err)
	}
	r.hint(soon(0))
	r.fetched(1, 1000)
}

func TestDeclinedHints(t *testing.T) {
	off := newRig(t, rigOptions{options: map[string]string{ufs.OptionReadAhead: ufs.ReadAheadOff}})
	off.hint(soon(mib), off.store.put("f", "v1", 1000))
	off.fetched(0, 0)

	r := newRig(t, rigOptions{capacity: 16 * size.MiB})
	unsettled := r.store.put("unsettled", "v1", 1000)
	unsettled.Unsettled = true
	r.hint(soon(mib), unsettled)
	r.fetched(0, 0)
	var many []*block.Ticket
	for i := range 40 {
		many = append(many, r.store.putSparse(fmt.Sprint(i), "v1", mib))
	}
	r.hint(blockio.PrefetchOptions{Length: mib, Priority: blockio.PriorityRepair}, many...)
	if gets, _ := r.store.fetched(); gets == 0 || r.tier.Stats().EvictedFiles > 0 {
		t.Errorf("speculation fetched %d files, and evicted %d", gets, r.tier.Stats().EvictedFiles)
	}
}

func TestHintsWaitForTheBacklog(t *testing.T) {
	t.Parallel()
	r := newRig(t, rigOptions{})
	_, release := r.store.hold(t, everything)
	var all []*block.Ticket
	for i := range maxBacklog + 1 {
		all = append(all, r.store.put(fmt.Sprint(i), "v1", 1))
	}
	must.OK(t, r.conn.Prefetch(t.Context(), all[:maxBacklog], soon(1)))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if err := r.w.Prefetch(ctx, all[maxBacklog], soon(1)); err == nil || r.w.fetcher.Backlog.Bytes() != maxBacklog {
		t.Errorf("a hint beyond the bound: %v, with a backlog of %d", err, r.w.fetcher.Backlog.Bytes())
	}
	release()
	r.hint(soon(1), all[maxBacklog])
	r.fetched(maxBacklog+1, maxBacklog+1)
}

func TestHintOfARange(t *testing.T) {
	r := newPair(t)
	tk := r.put("f", 3*mib)
	r.hint(blockio.PrefetchOptions{Offset: 5 * mib, Length: mib, Priority: blockio.PriorityRead}, tk)
	r.hint(blockio.PrefetchOptions{Offset: 2 * mib, Length: 2 * mib, Priority: blockio.PriorityRead}, tk)
	if !r.tier.Has(tk.FileID, block.Extent{Offset: 2 * mib, Length: mib}) {
		t.Error("the answer has come before the bytes")
	}
	r.fetched(1, mib)
}
