package tree

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/testmode"
)

func atPath(p string) *api.TreeName { return &api.TreeName{Path: []byte(p)} }

// TestLargestRename logs for how long the state machine is busy with the largest rename under write-back.
func TestLargestRename(t *testing.T) {
	testmode.Long(t)
	if !testmode.Bulk(t, false, true) {
		return // it has one size and one goroutine
	}
	f := newFixture(t)
	f.LayOver(volume, []string{"_SUCCESS"})
	f.ok(opOf(&api.TreeMake{At: atPath("tmp"), Type: syscall.S_IFDIR}))
	for i := range MaxMoved {
		f.ok(opOf(&api.TreeMake{At: atPath(fmt.Sprint("tmp/part-", i)), Type: syscall.S_IFREG}))
	}
	f.store()
	rename := opOf(&api.TreeRename{From: atPath("tmp"), To: atPath("done")})
	rename.Below = &api.TreeBelow{Seen: f.Counter()}
	if err := Failure(f.apply(rename)); errs.KindOf(err) != errs.CrossStore {
		t.Fatalf("with one name too many: %v", err)
	}
	f.ok(opOf(&api.TreeUnlink{At: atPath("tmp/part-0")}))

	began := time.Now()
	f.ok(rename)
	applied := time.Now()
	f.store()
	t.Logf("applied in %v, stored in %v", applied.Sub(began), time.Since(applied))
	if pending := f.Volume(volume).GetPendingKeys(); pending != MaxMoved || f.HasKeys(volume, "tmp") {
		t.Errorf("%d keys are pending, or the old names have some", pending)
	}
}
