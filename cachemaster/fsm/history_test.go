package fsm

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"millrace/cachemaster/tree"
	"millrace/internal/must"
)

// lead begins an epoch as a new leader does, behind two entries of Raft's own.
func lead(t *testing.T, s *Store, id, micros uint64) *raft.Log {
	t.Helper()
	entry := entries(t, s.State().Index+3, Command{BeginEpoch: &BeginEpoch{ID: id, After: s.State().Mark(), Micros: micros}})[0]
	mustApply(t, s, entry)
	return entry
}

// bind makes a tree, and returns its mount's ID and its root's.
func bind(t *testing.T, s *Store, path Path) (ids [2]uint64) {
	t.Helper()
	mustApply(t, s, entries(t, s.State().Index+1, addNative(path))...)
	must.OK(t, s.Trees(func(tx *tree.Tx) error {
		ids = [2]uint64{s.State().LastMountID, tx.Counter()}
		return nil
	}))
	return ids
}

// twins returns a store and an image of it.
func twins(t *testing.T) (newest, image *Store) {
	t.Helper()
	newest, image = newStore(t), newStore(t)
	for _, s := range []*Store{newest, image} {
		lead(t, s, 1, 1000)
		bind(t, s, "/before")
	}
	return newest, image
}

func TestAnImageLacksLaterMarks(t *testing.T) {
	t.Parallel()
	newest, image := twins(t)
	common := newest.State().Mark()
	bind(t, newest, "/a")
	later := []Mark{newest.State().Mark()}
	lead(t, newest, 2, 2000)
	later = append(later, newest.State().Mark())
	for id := range uint64(5) { // the image's index overtakes the marks
		for _, m := range later {
			if image.State().Contains(m) || !newest.State().Contains(m) || !image.State().Contains(common) {
				t.Fatalf("the image at %+v and the newest state at %+v, for the mark %+v", image.State().Mark(), newest.State().Mark(), m)
			}
		}
		lead(t, image, 10+id, 3000)
	}
	ownMark := image.State().Mark()
	must.OK(t, image.Refound(1<<50, "v"))
	if s := image.State(); !s.Contains(later[1]) || !s.Contains(ownMark) || newest.State().Contains(s.Mark()) {
		t.Errorf("after a recovery the history is %+v", s.History)
	}
}

func TestAnImageDrawsOtherIDs(t *testing.T) {
	t.Parallel()
	for name, micros := range map[string]uint64{"the time": 9000, "a clock that is behind": 0} {
		newest, image := twins(t)
		used := bind(t, newest, "/a")
		lead(t, image, 0x1234_5678_9abc_def0, micros)
		if drawn := bind(t, image, "/b"); drawn[0] <= used[0] || drawn[1] <= used[1] {
			t.Errorf("with %s: %v were used, and %v are drawn", name, used, drawn)
		}
	}
}

func TestOldEpochsAreForgotten(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "state")
	s := open(t, path)
	var commands []Command
	for id := range uint64(maxEpochs + 2) {
		commands = append(commands, Command{BeginEpoch: &BeginEpoch{ID: id + 1}})
	}
	mustApply(t, s, entries(t, 1, commands...)...)
	must.OK(t, s.Close())
	st := open(t, path).State()
	if len(st.History.Epochs) != maxEpochs || !st.Contains(Mark{1, 1}) || !st.Contains(Mark{3, 3}) || st.Contains(Mark{2, 3}) {
		t.Errorf("%d epochs since %d", len(st.History.Epochs), st.History.Since)
	}
}

// Two masters from an image can outvote the third, and overwrite its log.
func TestAMasterStopsOnTheLogOfAnImage(t *testing.T) {
	t.Parallel()
	for _, replayed := range []bool{true, false} {
		newest, image := twins(t)
		mustApply(t, newest, lead(t, newest, 2, 2000)) // its own entries are skipped
		bind(t, newest, "/a")
		foreign := lead(t, image, 3, 3000)
		if !replayed {
			foreign = lead(t, image, 4, 4000)
		}
		was := newest.State()
		if newest.Apply(foreign); !errors.Is(newest.Err(), errOtherHistory) || newest.State() != was {
			t.Errorf("replayed %t: %v", replayed, newest.Err())
		}
	}
}
