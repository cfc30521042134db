package writes

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/vfs"
	"millrace/ufs"
)

// change writes data behind what the file a has, as a mount does, and returns its commit.
func (r *rig) change(id, data string, appends bool) func() error {
	r.t.Helper()
	base, _, _ := r.Current(r.t.Context(), "a")
	request := func(op api.DraftOp) *api.DraftRequest {
		return &api.DraftRequest{
			Op: op, Id: strings.Repeat(id, 16), Number: 1, Tag: []byte(base.Tag), BaseLength: base.Size, Offset: base.Size, Append: appends, Recover: true,
		}
	}
	r.says(r.once("a", request(api.DraftOp_DRAFT_OP_WRITE), data), "")
	return func() error { return r.commitBy(request(api.DraftOp_DRAFT_OP_COMMIT), true) }
}

func (r *rig) commitBy(in *api.DraftRequest, strict bool) error {
	for {
		in.Commit = &api.DraftCommit{UntilMs: time.Now().Add(20 * time.Second).UnixMilli(), Strict: strict}
		if err := r.once("a", in, ""); !errors.Is(err, errPending) {
			return err
		}
	}
}

// restore is `millrace recovery store`.
func (r *rig) restore(id string, force bool) error {
	r.attempts++
	return r.commitBy(&api.DraftRequest{Op: api.DraftOp_DRAFT_OP_COMMIT, Id: fmt.Sprintf("%016d", r.attempts), RecoveryId: strings.Repeat(id, 16)}, !force)
}

func (r *rig) plant(data string) {
	r.t.Helper()
	r.says(os.WriteFile(filepath.Join(r.dir, "a"), []byte(data), 0o600), "")
}

// keeps wants the recovery directory to have files of a, by the first letters of their IDs.
func (r *rig) keeps(want string) {
	r.t.Helper()
	var got string
	for _, f := range r.s.ListRecovery(&api.DraftRequest{Length: 1 << 20}, func(p string) bool { return p == "/a" }).GetRecovery() {
		got += f.GetId()[:1]
	}
	if got != want {
		r.t.Fatalf("kept are %q, want %q", got, want)
	}
}

func failUntil(end time.Time, err error) func(func()) error {
	return func(func()) error {
		if time.Now().Before(end) {
			return err
		}
		return nil
	}
}

func TestCommitWaitsForTheUnderStore(t *testing.T) {
	for _, err := range []error{errs.Unavailable, errs.Throttled, errs.E(errs.Unavailable, "", "", ufs.ErrUnconfirmed)} {
		withRig(t, func(_ *testing.T, r *rig) {
			r.fault = failUntil(time.Now().Add(55*time.Second), err)
			r.says(r.change("x", "log", false)(), "")
			r.endsWith("log")
		})
	}
}

func TestAppendIsRepeatedOnTheWinner(t *testing.T) {
	for _, old := range []string{"", "old "} {
		withRig(t, func(_ *testing.T, r *rig) {
			if old != "" {
				r.plant(old)
			}
			first, second, third := r.change("x", "1", true), r.change("y", "22", true), r.change("z", "333", true)
			r.says(first(), "")
			r.fault = func(func()) error { // it loses a second time
				r.fault = nil
				r.plant(old + "1 theirs ")
				return nil
			}
			r.says(errors.Join(second(), third()), "")
			r.endsWith(old + "1 theirs 22333")
		})
	}
}

func TestAppendIsNotRepeated(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		t.Helper()
		r.plant("old ")
		removed, inPlace := r.change("x", "1", true), r.change("y", "2", false)
		r.says(os.Remove(filepath.Join(r.dir, "a")), "")
		r.says(removed(), "replaced or removed")
		if _, err := os.Stat(filepath.Join(r.dir, "a")); err == nil {
			t.Error("the file is back")
		}
		r.plant("new ")
		r.says(inPlace(), "replaced or removed")

		r.fault = func(put func()) error { // it is stored and built on, and its answer is lost
			put()
			r.says(os.Remove(filepath.Join(r.dir, "a")), "")
			r.plant("new 3 theirs")
			return errs.E(errs.Unavailable, "", "", ufs.ErrUnconfirmed)
		}
		r.says(r.change("z", "3", true)(), "not known")
		r.fault = nil
		r.says(r.restore("z", false), "not known")
		r.keeps("xyz")
		r.says(r.restore("x", false), "")
		r.says(r.restore("y", true), "replaced or removed")
		time.Sleep(recoveryLife)
		r.endsWith("new 3 theirs1")
	})
}

func TestTotals(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		t.Helper()
		r.says(r.change("x", "log", false)(), "")
		r.fault = failUntil(time.Now().Add(time.Hour), errs.Throttled)
		r.says(r.change("y", "more", false)(), "throttled")
		if written, stored, failed := r.s.Totals(); written != 7 || stored != 1 || failed != 1 {
			t.Errorf("%d bytes written, %d commits stored and %d failed", written, stored, failed)
		}
	})
}

func TestWhatIsNotStoredIsKept(t *testing.T) {
	withRig(t, func(_ *testing.T, r *rig) {
		r.fault = failUntil(time.Now().Add(3*time.Minute), errs.Throttled)
		r.says(r.change("x", "log", false)(), "millrace recovery store xxxxxxxxxxxxxxxx")
		r.says(r.restore("x", false), "no progress for 1m0s: throttled")
		r.change("y", "its writer dies", false)
		time.Sleep(2 * idleLife)
		r.keeps("xy")

		r.says(r.restore("y", false), "")
		r.says(r.restore("y", false), "no such file")
		r.says(r.restore("x", false), "replaced or removed")
		r.says(r.once("b", &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_DISCARD, RecoveryId: strings.Repeat("x", 16)}, ""), "no such file")
		r.says(r.restore("x", true), "")
		r.keeps("")
		r.endsWith("log")
	})
}

func TestOnlyWhatIsWantedIsKept(t *testing.T) {
	withRig(t, func(_ *testing.T, r *rig) {
		r.fault = func(func()) error { return errs.Permission }
		r.says(errors.Join(r.write("a", "no recovery"), r.commit("a")), "permission")
		r.change("x", "aborted", false)
		r.says(r.once("a", &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_DISCARD, Id: strings.Repeat("x", 16)}, ""), "")
		r.endsWith("")
	})
}

func TestKeptFilesExpireAndAreEvicted(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		t.Helper()
		r.fault = func(func()) error { return errs.Invalid }
		for _, id := range []string{"y", "x", "z"} {
			r.says(r.change(id, strings.Repeat(id, 300<<10), false)(), "kept for a day")
			time.Sleep(time.Hour)
		}
		r.says(r.write("b", strings.Repeat("b", 200<<10)), "")
		r.keeps("xz")
		r.says(r.write("c", strings.Repeat("c", 600<<10)), "1 files that take space") // the last one has less than half
		time.Sleep(recoveryLife - time.Hour - time.Minute)
		r.keeps("z")
		r.endsWith("")
		if lost := r.s.recovery.lost.Load(); lost != 3 {
			t.Errorf("%d files are counted as lost", lost)
		}
	})
}

func TestRefusedFilesAreStoredLater(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		t.Helper()
		var refusing atomic.Bool
		refusing.Store(true)
		r.plant("old ")
		r.fault = func(func()) error {
			if refusing.Load() {
				return errs.Permission
			}
			return nil
		}
		r.retries.Store(true)
		r.says(r.change("x", "first ", true)(), "until the under-store takes it")
		time.Sleep(time.Minute)
		r.says(r.change("y", "second ", true)(), "until the under-store takes it")
		time.Sleep(recoveryLife + time.Hour)
		synctest.Wait()
		r.keeps("xy")
		refusing.Store(false)
		time.Sleep(2 * refusalPause)
		r.endsWith("old first second ")
	})
}

// rewrite replaces the file a, as `>` does.
func (r *rig) rewrite(id, data string) error {
	r.t.Helper()
	base, _, _ := r.Current(r.t.Context(), "a")
	in := &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_WRITE, Id: strings.Repeat(id, 16), Number: 1, Tag: []byte(base.Tag), Recover: true}
	r.says(r.once("a", in, data), "")
	in.Op = api.DraftOp_DRAFT_OP_COMMIT
	return r.commitBy(in, false)
}

func TestSupersededFileIsNeverStored(t *testing.T) {
	for _, failure := range []string{"permission", ""} { // of the close that supersedes it
		withRig(t, func(_ *testing.T, r *rig) {
			r.plant("old ")
			r.fault = failUntil(time.Now().Add(time.Minute), errs.Permission)
			r.retries.Store(true)
			r.says(r.change("x", "line", true)(), "until the under-store takes it")
			if time.Sleep(time.Second); failure == "" {
				time.Sleep(time.Minute)
			}
			r.says(r.rewrite("y", "new"), failure)
			time.Sleep(2 * refusalPause)
			r.stop()
			r.start(1 << 20)
			time.Sleep(2 * refusalPause)
			r.keeps("x")
			time.Sleep(recoveryLife)
			r.endsWith("new")
		})
	}
}

func TestClosedFileIsStoredWithoutItsWriter(t *testing.T) {
	withRig(t, func(_ *testing.T, r *rig) {
		leave := func(id string, c *api.DraftCommit, data string) {
			r.says(r.once("a", &api.DraftRequest{
				Op: api.DraftOp_DRAFT_OP_DISCARD, Id: strings.Repeat(id, 16), Append: true, Recover: true, Commit: c,
			}, data), "")
			time.Sleep(time.Minute)
		}
		r.retries.Store(true)
		leave("v", &api.DraftCommit{Strict: true}, "first ")
		leave("w", &api.DraftCommit{Strict: true}, "second")
		leave("x", nil, "still open")
		leave("y", &api.DraftCommit{Strict: true, Exclusive: true}, "a lock file")
		leave("z", &api.DraftCommit{Strict: true, Repeated: true}, "perhaps stored before")
		r.keeps("xyz")
		time.Sleep(recoveryLife)
		r.endsWith("first second")
	})
}

// The first attempt is turned down, and the second one arrives when it has been given up.
func TestAppendThatWasCutOffIsNotStoredTwice(t *testing.T) {
	withRig(t, func(_ *testing.T, r *rig) {
		r.plant("old ")
		r.fault = func(func()) error {
			r.fault = func(put func()) error {
				put()
				time.Sleep(2 * time.Minute)
				return errs.Canceled
			}
			return errs.Throttled
		}
		r.says(r.change("x", "line ", true)(), "no progress")
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		r.fault = nil
		r.says(r.change("y", "other ", true)(), "")
		r.says(r.restore("x", false), "--force")
		time.Sleep(recoveryLife)
		r.endsWith("old line other ")
	})
}

func TestLongUploadIsRetried(t *testing.T) {
	withRig(t, func(_ *testing.T, r *rig) {
		r.fault = func(func()) error {
			for range 3 {
				time.Sleep(40 * time.Second)
				r.s.all()[0].transfer.Advance() // as a read of the body does
			}
			r.fault = nil
			return errs.Unavailable
		}
		r.says(r.change("x", "model", false)(), "")
		r.endsWith("model")
	})
}

func TestFilesAreKeptWithoutRoom(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		t.Helper()
		r.fault = func(func()) error { return errs.Permission }
		commit := r.change("x", strings.Repeat("x", 1000<<10), false)
		r.disk.Set(vfs.Rule{Ops: []string{"write"}, Err: "ENOSPC"})
		r.says(commit(), "kept until the under-store takes it")
		r.says(r.restore("x", false), "permission")
		r.disk.Set()

		// A small file whose commit was refused before it began, with the capacity taken.
		small := &api.DraftRequest{Op: api.DraftOp_DRAFT_OP_DISCARD, Id: strings.Repeat("y", 16), Recover: true, Attr: &api.AttrChange{Mode: new(uint32(0o600))}}
		r.says(r.once("a", small, strings.Repeat("y", 50<<10)), "")
		r.keeps("xy")
		r.fault = nil
		r.says(r.restore("y", false), "")
		if info, err := os.Stat(filepath.Join(r.dir, "a")); err != nil || info.Mode() != 0o600 || info.Size() != 50<<10 {
			t.Errorf("the private file is %v (%v)", info, err)
		}
		r.says(r.restore("x", true), "")
		r.endsWith(strings.Repeat("x", 1000<<10))
	})
}
