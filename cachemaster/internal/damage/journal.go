package damage

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"millrace/internal/errs"
)

// JournalFile has the Report in a master's data directory.
const JournalFile = "damage.json"

// Stage is how far a master is with its rebuild from the others.
type Stage string

// The stages, in their order.
const (
	Leaving Stage = "leaving" // it takes no part, and keeps its files until the group has removed it
	Joining Stage = "joining" // it has emptied its directory, and has no vote yet
	Healthy Stage = ""
)

// Report is the last damage that a master has found. The zero value is none.
type Report struct {
	Cause string    `json:"cause"`
	Found time.Time `json:"found"`
	Stage Stage     `json:"stage,omitempty"`
	// Member says that the group counted on the master then, so that it has itself added again.
	Member bool `json:"member,omitempty"`
	// ClusterID and Masters, their gRPC addresses, are what the master knew of its group before it gave up its state.
	ClusterID string   `json:"cluster_id,omitempty"`
	Masters   []string `json:"masters,omitempty"`
}

// Journal keeps a master's Report, so that a rebuild continues after a restart. It is safe for concurrent use.
type Journal struct {
	path string
	last atomic.Pointer[Report]
}

// OpenJournal reads that of a data directory. One that is damaged itself counts as none: the
// master then finds its damage again, or waits to be added.
func OpenJournal(dir string) (*Journal, error) {
	j := &Journal{path: filepath.Join(dir, JournalFile)}
	b, err := os.ReadFile(j.path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, errs.Wrap(err, "read", j.path)
	}
	var r Report
	if CheckJSON(j.path, b) != nil || json.Unmarshal(b, &r) != nil {
		r = Report{}
	}
	j.Note(r)
	return j, nil
}

// Last returns the report.
func (j *Journal) Last() Report { return *j.last.Load() }

// Note replaces the report in memory alone.
func (j *Journal) Note(r Report) { j.last.Store(&r) }

// Save replaces the report durably.
func (j *Journal) Save(r Report) error {
	b, err := json.Marshal(r)
	if err == nil {
		err = WriteJSON(j.path, b)
	}
	if err == nil {
		j.Note(r)
	}
	return errs.Wrap(err, "write", j.path)
}
