package fsm

import (
	"errors"
	"slices"
	"sort"

	"go.etcd.io/bbolt"

	"millrace/cachemaster/tree"
	"millrace/internal/errs"
)

// Masters that start from a copy of their directories begin a second history, with the same log
// indexes and terms as the first. Epochs tell the two apart.

const (
	tableHistory = "history" // metaKey -> History
	// maxEpochs bounds those that are remembered.
	maxEpochs = 1024
)

// History says which epochs have led to a state.
type History struct {
	// Since is the index before which any history counts as this one: its epochs are forgotten, or
	// an operator has chosen this state by a restore or a recovery.
	Since  uint64  `json:"since,omitempty"`
	Epochs []Epoch `json:"epochs,omitempty"` // the oldest first
}

// Epoch is the part of the log that one leader has written.
type Epoch struct {
	ID    uint64 `json:"id"`    // random, and not 0
	First uint64 `json:"first"` // the index with which it begins
}

// Mark is a point in a history.
type Mark struct {
	Epoch uint64 `json:"epoch"` // 0: before the first
	Index uint64 `json:"index"`
}

// BeginEpoch is the first command of a leader.
type BeginEpoch struct {
	ID uint64 `json:"id"`
	// After is what the leader had applied.
	After Mark `json:"after"`
	// Micros is the leader's clock, in microseconds since 1970.
	Micros uint64 `json:"micros"`
}

// Mark returns the point that the state is at.
func (s *State) Mark() Mark { return Mark{Epoch: s.History.epochAt(s.Index), Index: s.Index} }

// Contains reports whether the state has all that had happened at a mark. That of a follower may
// only lag behind.
func (s *State) Contains(m Mark) bool {
	return m.Index < s.History.Since || m.Index <= s.Index && m.Epoch == s.History.epochAt(m.Index)
}

func (h History) epochAt(index uint64) uint64 {
	if later := sort.Search(len(h.Epochs), func(i int) bool { return h.Epochs[i].First > index }); later > 0 {
		return h.Epochs[later-1].ID
	}
	return 0
}

// historyTable has the epochs.
type historyTable struct{}

func (historyTable) changes(c *Command) []change { return on(c.BeginEpoch, beginEpoch) }

func (historyTable) load(tx *bbolt.Tx, s *State) error {
	return each(tx, tableHistory, func(h History) { s.History = h })
}

func beginEpoch(s *State, w writer, _ uint64, c *BeginEpoch) Result {
	// The epoch includes the indexes of Raft's own entries before the command: another history may have used them.
	h := &s.History
	h.Epochs = append(slices.Clip(h.Epochs), Epoch{ID: c.ID, First: w.previous() + 1})
	if len(h.Epochs) > maxEpochs {
		h.Epochs = h.Epochs[1:]
		h.Since = h.Epochs[0].First
	}
	w.put(tableHistory, metaKey, h)
	s.LastMountID = c.leap(s.LastMountID)
	return Result{Err: w.changeTrees(func(t *tree.Tx) error {
		t.RaiseCounter(c.leap(t.Counter()))
		return nil
	})}
}

// leap returns where a counter of IDs continues, so that it avoids those of another history. Nothing
// counts as fast as microseconds, so that is the time. If the clock is behind, it is a random place.
func (c *BeginEpoch) leap(counter uint64) uint64 {
	if c.Micros > counter {
		return c.Micros
	}
	return counter + c.ID%(1<<32)
}

// errOtherHistory stops a master whose peers have outvoted it from an old image, and have overwritten its log.
var errOtherHistory = errs.E(errs.Corrupt, "", "", errors.New("the group's log does not continue this master's state: were other masters started from an old image?")).
	WithHint("stop all masters, and run `millrace masters recover` on the one with the newest state")

// checkReplayed refuses an entry that counts as applied, if it begins an epoch that the state does not have.
func checkReplayed(s *State, entry []byte, index uint64) error {
	if c, err := DecodeCommand(entry); err == nil && c.BeginEpoch != nil && !s.Contains(Mark{Epoch: c.BeginEpoch.ID, Index: index}) {
		return errOtherHistory
	}
	return nil
}
