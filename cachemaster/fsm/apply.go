package fsm

import (
	"go.etcd.io/bbolt"

	"millrace/api"
	"millrace/cachemaster/tree"
)

// Bounds of the replicated state.
const (
	MaxMounts       = 1000
	MaxWorkers      = 10_000
	MaxOpenJobs     = 1000 // jobs that are not final
	FinishedHistory = 100  // final jobs that are kept
)

// Result is the answer to a command. Exactly one of Err and the fields that
// belong to the command is set; a command without an answer of its own leaves
// all of them empty.
type Result struct {
	Err   error  `json:"-"`
	Mount *Mount `json:"mount,omitempty"` // of AddUFS and SetUFS
	JobID string `json:"job_id,omitempty"`
	Index uint64 `json:"index,omitempty"` // of the entry, for PostNotice, ChangeRule and a checkpoint

	Tree *api.TreeResult `json:"-"` // of a change of the trees, also of one that was refused
}

// writer is where apply puts what it changes, beside the state itself.
type writer interface {
	put(table, key string, v any)
	remove(table, key string)
	// update is for tables that are in the file alone.
	update(change func(*bbolt.Tx) error)
	// changeTrees returns the error of change, which has changed nothing then.
	changeTrees(change func(*tree.Tx) error) error
	// previous returns the index of the entry that was applied before this one.
	previous() uint64
}

// table is one part of the state machine: its buckets, and the commands that change them. It
// keeps its records in State, as mountTable does, or in the file alone, as dirTimeTable does.
// Store does the rest for all tables: transactions, the applied index, idempotency keys,
// snapshots and backups.
type table interface {
	// changes returns a change for each command in the envelope that is this table's.
	changes(*Command) []change
	// load fills the table's part of an empty state from the file.
	load(*bbolt.Tx, *State) error
}

// tables returns all tables. A new one is added here, and its commands to Command.
func tables() []table {
	return []table{
		clusterTable{},
		mountTable{},
		workerTable{},
		jobTable{},
		invalidationTable{},
		ruleTable{},
		accessTable{},
		hostTable{},
		dirTimeTable{},
		historyTable{},
		attributeTable{},
	}
}

// change applies one command, the log entry at index. It changes nothing if its answer is an error.
type change func(s *State, w writer, index uint64) Result

// on returns the change that apply makes for c; none if c is nil.
func on[C any](c *C, apply func(*State, writer, uint64, *C) Result) []change {
	if c == nil {
		return nil
	}
	return []change{func(s *State, w writer, index uint64) Result { return apply(s, w, index, c) }}
}

// changes returns those of all tables. A valid command has exactly one.
func (c Command) changes() (all []change) {
	for _, t := range tables() {
		all = append(all, t.changes(&c)...)
	}
	return all
}
