package locktable

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"millrace/internal/filelock"
)

type index struct{ *rig }

func (index) Database() (Key, bool) { return Key{Path: "/db"}, true }

func (r *rig) indexByte(owner int, at uint64) *Request {
	q := r.fcntl(owner, at, at, exclusive)
	q.Descriptor = index{r}
	return q
}

func TestClaimCoversAllRanges(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.is(r.tryLock(r.indexByte(1, 1)), nil)
	r.did("set 1, set 1, refresh")
	r.is(r.tryLock(r.indexByte(2, 1)), syscall.EAGAIN)
	r.is(r.tryLock(r.indexByte(2, 2)), nil)
	r.is(r.Unlock(r.indexByte(1, 1)), nil)
	r.did("")
	r.is(r.Flush(2, 2, r), nil)
	r.did("commit, set 0, set 0")
	r.mastersHave()
}

func TestRefusedClaimLeavesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.refreshing = syscall.ESTALE
		r.is(r.tryLock(r.indexByte(1, 1)), syscall.ESTALE)
		r.mastersHave()

		r.refreshing, r.others = nil, filelock.Set{{Start: 9, End: 9}}
		r.is(r.tryLock(r.indexByte(1, 1)), syscall.EAGAIN)
		r.mastersHave()
		if other, err := r.Test(t.Context(), r.indexByte(1, 1)); other == nil || !other.Exclusive {
			t.Fatalf("in the way is %v, %v", other, err)
		}
		time.AfterFunc(time.Minute, func() { r.with(func() { r.others = nil }) })
		r.is(r.Lock(t.Context(), r.indexByte(1, 1)), nil)
	})
}

func TestLostClaimFencesItsHolders(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.is(r.tryLock(r.indexByte(1, 1)), nil)
	r.expire()
	r.is(r.tryLock(r.indexByte(1, 2)), ErrLost)
	r.is(r.tryLock(r.indexByte(2, 2)), ErrLost)
	if !r.Lost(1) {
		t.Error("the descriptor can still be used")
	}
	r.is(r.Release(1, r), ErrLost)
	r.is(r.tryLock(r.indexByte(2, 2)), nil)
}
