package jobfiles

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"

	"millrace/cachemaster/fsm"
	"millrace/internal/errs"
)

// partNames is how many failures a part has.
const partNames = 1000

const (
	partPrefix  = "part."
	indexPrefix = "index."
)

// Failure is one name that is not in the cache at the end of a job.
type Failure struct {
	Path   fsm.Path `json:"path"`
	Reason string   `json:"reason"`
	// LeftOut says that no tree of files can hold the name: it is not in the job's sums.
	LeftOut bool `json:"left_out,omitempty"`
	// Held says that the job may load it yet, so that it is told only at the end.
	Held bool `json:"held,omitempty"`
	// Place is where it stands in the plan; see loadjob.Failure.
	Place uint64 `json:"place,omitempty"`
}

// Sequence is failures in the order in which they came.
type Sequence struct {
	Parts []string  `json:"parts,omitempty"`
	Tail  []Failure `json:"tail,omitempty"`
}

// Len returns how many there are.
func (q Sequence) Len() int { return len(q.Parts)*partNames + len(q.Tail) }

// Failures are those of one job at one moment. The value is never changed.
type Failures struct {
	// ID is the same for as long as failures are only added.
	ID   string   `json:"id"`
	Told Sequence `json:"told"`
	Held Sequence `json:"held"`
	// LeftOut counts such names, also those that are not kept.
	LeftOut int64 `json:"left_out"`
	// Passed is the last place whose failures the job's record counts.
	Passed uint64 `json:"passed"`
}

// indexName returns the name of the index that goes with a record of a job.
func indexName(j *fsm.Job) string {
	progress := fmt.Appendf(nil, "%d %q %d %d %d %d %d",
		j.Cursor.PathIndex, j.Cursor.After, j.Files.Listed, j.Files.Loaded, j.Files.Failed, j.Bytes.Failed, j.FinishedMillis)
	return indexPrefix + j.ID + "." + hash(progress)
}

// PutFailures keeps the failures that go with a record which is about to be committed.
func (s *Store) PutFailures(ctx context.Context, j *fsm.Job, f Failures) error {
	if f.Told.Len()+f.Held.Len() == 0 {
		return nil
	}
	content, err := json.Marshal(f)
	if err != nil {
		return err
	}
	return s.Put(ctx, indexName(j), content)
}

// Failures returns those that go with a committed record. There are none of a job that the
// first release ran. Other masters are asked only if the record counts failures.
func (s *Store) Failures(ctx context.Context, j *fsm.Job) (Failures, error) {
	if j.Files.Failed == 0 {
		return s.OwnFailures(j), nil
	}
	f, err := decode[Failures](s.Get(ctx, indexName(j)))
	if errs.KindOf(err) == errs.NotFound {
		err = nil
	}
	return f, err
}

// OwnFailures is Failures as far as this master has them.
func (s *Store) OwnFailures(j *fsm.Job) Failures {
	f, _ := decode[Failures](s.own(indexName(j)))
	return f
}

func decode[T any](content []byte, err error) (v T, _ error) {
	if err == nil {
		err = json.Unmarshal(content, &v)
	}
	return v, err
}

// Each yields the failures of the sequences, without the first skip of them. It ends
// after an error.
func (s *Store) Each(ctx context.Context, skip int, sequences ...Sequence) iter.Seq2[Failure, error] {
	return func(yield func(Failure, error) bool) {
		from := skip
		for _, q := range sequences {
			for from < q.Len() {
				run, err := s.run(ctx, q, from)
				if err != nil {
					yield(Failure{}, err)
					return
				}
				for _, f := range run {
					if !yield(f, nil) {
						return
					}
				}
				from += len(run)
			}
			from -= q.Len()
		}
	}
}

// run returns the failures from one on that lie together with it.
func (s *Store) run(ctx context.Context, q Sequence, from int) ([]Failure, error) {
	if inParts := len(q.Parts) * partNames; from >= inParts {
		return q.Tail[from-inParts:], nil
	}
	name := q.Parts[from/partNames]
	part, err := decode[[]Failure](s.Get(ctx, name))
	if err != nil {
		return nil, err
	}
	if len(part) != partNames {
		return nil, errs.E(errs.Corrupt, "read", name, nil)
	}
	return part[from%partNames:], nil
}
