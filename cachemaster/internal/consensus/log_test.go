package consensus

import (
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testenv"
	"millrace/test/disk"
)

func always() bool { return true }

// TestRaftLogLosesWrites: after a write that did not reach the disk the log takes
// nothing more, also when the disk is well again. What was acknowledged before is
// there after the next start, and so is what that one writes after one more.
func TestRaftLogLosesWrites(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Mounts)
	dir := t.TempDir()
	m, err := disk.NewThin(t.Context(), filepath.Join(dir, "back"), filepath.Join(dir, "disk"), 64<<20)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	})
	open := func() *raftLog {
		t.Helper()
		l, err := openRaftLog(m.Dir, always)
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	entry := func(i uint64) *raft.Log { return &raft.Log{Index: i, Term: 1, Data: make([]byte, 10<<10)} }
	last := uint64(0)
	l := open()
	store := func(n int) {
		t.Helper()
		for range n {
			if err := l.StoreLog(entry(last + 1)); err != nil {
				t.Fatal(err)
			}
			last++
		}
	}
	store(20)
	heal, err := m.LoseWrites()
	if err != nil {
		t.Fatal(err)
	}
	for err == nil && last < 10_000 {
		if err = l.StoreLog(entry(last + 1)); err == nil {
			last++
		}
	}
	if !errors.Is(err, syscall.ENOSPC) || errs.KindOf(err) != errs.Unavailable {
		t.Fatalf("the disk takes nothing, and %v", err)
	}
	if err := heal(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-l.Failed():
	default:
		t.Error("the master is not told")
	}
	for name, write := range map[string]func() error{
		"entry":  func() error { return l.StoreLog(entry(last + 1)) },
		"vote":   func() error { return l.SetUint64([]byte("LastVoteTerm"), 2) },
		"cut":    func() error { return l.DeleteRange(1, 2) },
		"others": func() error { return l.Set([]byte("a"), []byte("b")) },
	} {
		if err := write(); !errors.Is(err, l.Err()) {
			t.Errorf("%s, after the failure: %v", name, err)
		}
	}
	if err := l.SetUint64([]byte(termKey), 2); err != nil {
		t.Errorf("the term, on which Raft would panic: %v", err)
	}
	for round := range 3 {
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		l = open()
		for i := uint64(1); i <= last; i++ {
			var got raft.Log
			if err := l.GetLog(i, &got); err != nil || got.Index != i || len(got.Data) != 10<<10 {
				t.Fatal(fmt.Errorf("start %d: entry %d of %d: %w", round, i, last, err))
			}
		}
		store(20)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestRaftLogIsFull: a write that a full disk refuses changes nothing, and the log goes on when there is
// room again. Until then the write-ahead log takes what fits, also after a restart.
func TestRaftLogIsFull(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Mounts)
	for name, allowed := range map[string]func() bool{"bbolt alone": nil, "write-ahead log": always} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			small, err := disk.NewSmall(filepath.Join(t.TempDir(), "disk"), 8<<20)
			must.OK(t, err)
			t.Cleanup(func() { must.OK(t, small.Close()) })
			l, err := openRaftLog(small.Dir, allowed)
			must.OK(t, err)
			defer func() { must.OK(t, l.Close()) }()
			last := uint64(0)
			store := func(size int) error {
				err := l.StoreLog(&raft.Log{Index: last + 1, Term: 1, Data: make([]byte, size)})
				if err == nil {
					last++
				}
				return err
			}
			must.OK(t, store(1))
			free, err := small.Fill()
			must.OK(t, err)
			for err == nil && last < 100 {
				err = store(100 << 10)
			}
			if !errors.Is(err, syscall.ENOSPC) || l.Err() != nil {
				t.Errorf("a full disk: %v, %v", err, l.Err())
			}
			if allowed != nil {
				must.OK(t, l.Close())
				l, err = openRaftLog(small.Dir, allowed)
				must.OK(t, err)
				must.OK(t, store(1))
			}
			must.OK(t, errors.Join(free(), store(100<<10)))
			for i := range last {
				must.OK(t, l.GetLog(i+1, new(raft.Log)))
			}
		})
	}
}
