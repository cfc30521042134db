package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync/atomic"
	"unicode"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"millrace/bench/rig"
	"millrace/bench/score"
	"millrace/bench/system"
)

// Turn is one system's work on a row, once.
type Turn struct {
	*system.Instance

	runner     *Runner
	key        score.Key
	run        int
	dropCaches bool
	untimed    bool
	random     *rand.Rand // the same for all systems of a run
	sums       checksums
	samples    *score.Results
}

func (t *Turn) take(ctx context.Context, site *system.Site, c contender, w Workload, results *score.Results) (err error) {
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	if t.Instance, err = c.Start(ctx, site, c.binary); err != nil {
		return err
	}
	t.samples = &score.Results{}
	if err := w(ctx, t); err != nil {
		return errors.Join(t.Explain(err), t.Close())
	}
	for _, s := range t.samples.Series {
		results.Add(*s)
	}
	return t.Close()
}

// Runs returns how often the workload of a row with Once measures.
func (t *Turn) Runs() int { return t.runner.Runs }

// Phase returns the same turn, whose samples go to another series.
func (t *Turn) Phase(name string) *Turn {
	phase := *t
	phase.key.Phase = name
	return &phase
}

// Amount is how much work is done.
type Amount struct {
	N    float64
	Unit string
}

// Bytes is an amount of bytes.
func Bytes(n int64) Amount { return Amount{float64(n) / (1 << 20), score.MiB} }

// Count is an amount of operations.
func Count(n int, unit string) Amount { return Amount{float64(n), unit} }

// Size is the amount of a data set: its bytes, or its files if those are small.
func Size(d rig.Dataset) Amount {
	const small = 128 << 10
	if d.Objects[0].Size <= small {
		return Count(len(d.Objects), "files")
	}
	return Bytes(d.Bytes())
}

// Measure records a sample of work. It begins with no dirty pages, or with the kernel's caches
// dropped if the row says so.
func (t *Turn) Measure(ctx context.Context, amount Amount, work func() error) error {
	if t.untimed {
		return work()
	}
	if unix.Sync(); t.dropCaches {
		if err := rig.DropCaches(); err != nil {
			return err
		}
	}
	return t.Time(ctx, func() (Amount, error) { return amount, work() })
}

// Time is Measure without any preparation, for work that knows its amount afterwards. Calls may nest.
func (t *Turn) Time(ctx context.Context, work func() (Amount, error)) error {
	var amount Amount
	s, err := t.Meter(ctx, t.profilePrefix(), func() (err error) {
		amount, err = work()
		return err
	})
	if err != nil {
		return fmt.Errorf("measure %s: %w", t.key.Work(), err)
	}
	s.Amount = amount.N
	t.add(amount.Unit, s)
	fmt.Fprintf(t.runner.Progress, "%s, %s: %.0f %s in %.2f s\n", t.key.Work(), t.key.Who(), amount.N, amount.Unit, s.Seconds)
	return nil
}

func (t *Turn) profilePrefix() string {
	if t.runner.Profiles == "" {
		return ""
	}
	words := strings.FieldsFunc(fmt.Sprintln(t.key.Work(), t.key.Who(), t.run), func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	return filepath.Join(t.runner.Profiles, strings.Join(words, "-"))
}

// Note records a plain figure.
func (t *Turn) Note(phase string, value float64, unit string) {
	t.Phase(phase).add(unit, score.Sample{Amount: value})
}

func (t *Turn) add(unit string, s score.Sample) {
	if !t.untimed {
		t.samples.Add(score.Series{Key: t.key, Kind: t.Kind, Unit: unit, Samples: []score.Sample{s}})
	}
}

// Each calls do for i from 0 to n-1 in numbered goroutines, until the first error.
func Each(ctx context.Context, n, goroutines int, do func(ctx context.Context, goroutine, i int) error) error {
	var next atomic.Int64
	g, ctx := errgroup.WithContext(ctx)
	for goroutine := range goroutines {
		g.Go(func() (err error) {
			for i := int(next.Add(1) - 1); i < n && err == nil; i = int(next.Add(1) - 1) {
				err = cmp.Or(do(ctx, goroutine, i), ctx.Err())
			}
			return err
		})
	}
	return g.Wait()
}
