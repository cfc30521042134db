package referral

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"millrace/block"
	"millrace/blockio"
	"millrace/internal/testmode"
)

const owner = "owner"

func fileOf(length int64) *block.Ticket {
	return &block.Ticket{Length: length, BlockSize: block.DefaultBlockSize}
}

func worker(i int) block.WorkerID { return block.WorkerID(fmt.Sprint("w", i)) }

type copyOf struct {
	worker block.WorkerID
	page   int64
}

// simulation has workers follow the referrals of one table, and checks each against what they hold.
type simulation struct {
	t     *testing.T
	table *Table
	file  *block.Ticket
	lag   func(source block.WorkerID) time.Duration // Failed: the owner sends instead

	depths map[copyOf]int
	sent   map[block.WorkerID]int64
}

func (s *simulation) fetch(who block.WorkerID, slowest *Slowest, e block.Extent) {
	next := e.Offset
	for _, to := range s.table.Refer(s.file, who, blockio.ReferRequest{Extent: e, Slowest: slowest.Get()}) {
		if to.Extent.Offset != next {
			s.t.Fatalf("%+v does not begin at %d", to, next)
		}
		next = to.Extent.End()
		for page, end := s.file.Geometry().PageRange(to.Extent); page < end; page++ {
			if depth, has := s.depths[copyOf{to.Worker, page}]; has == (to.Worker == owner) || depth != to.Depth {
				s.t.Fatalf("%s got %+v, which has page %d at depth %d", who, to, page, depth)
			}
			s.depths[copyOf{who, page}] = to.Depth + 1
		}
		if to.Worker != owner {
			took := s.lag(to.Worker)
			if slowest.Note(blockio.Lag{Worker: to.Worker, Took: took}); took == Failed {
				to.Worker = owner
			}
		}
		s.sent[to.Worker] += to.Extent.Length
	}
	if next != e.End() {
		s.t.Fatalf("the referrals for %v end at %d", e, next)
	}
}

// run lets each worker copy the file in fetches of random sizes. Worker 0 is ahead of all others.
func (s *simulation) run(rng *rand.Rand, workers int, shuffled bool) {
	geo, slowest := s.file.Geometry(), make([]Slowest, workers)
	s.fetch(worker(0), &slowest[0], geo.Whole())
	fetches, turns := make([][]block.Extent, workers), []int{}
	for i := 1; i < workers; i++ {
		var mine []block.Extent
		for page, end := geo.PageRange(geo.Whole()); page < end; {
			next := min(page+1+rng.Int64N(16), end)
			mine, turns, page = append(mine, geo.PagesExtent(page, next)), append(turns, i), next
		}
		if shuffled {
			shuffle(rng, mine)
		}
		fetches[i] = mine
	}
	shuffle(rng, turns)
	for _, i := range turns {
		s.fetch(worker(i), &slowest[i], fetches[i][0])
		fetches[i] = fetches[i][1:]
	}
}

func shuffle[T any](rng *rand.Rand, s []T) {
	rng.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
}

func TestHundredWorkers(t *testing.T) {
	rng := testmode.Rand(t)
	ofFirst := func(d time.Duration) func(block.WorkerID) time.Duration {
		return func(id block.WorkerID) time.Duration { return map[block.WorkerID]time.Duration{worker(0): d}[id] }
	}
	for _, c := range []struct {
		name           string
		shuffled       bool
		lag            func(block.WorkerID) time.Duration
		busiest, first float64 // how often they may send the file
		depth          int
	}{
		{"in order", false, ofFirst(0), 2, 2, 9},
		{"shuffled", true, ofFirst(0), 2, 2, 9},
		{"one is dead", false, ofFirst(Failed), 2.5, 0, 10},
		{"one is slow", false, ofFirst(2 * time.Second), 2, 0.5, 10},
		{"all are slow", false, func(block.WorkerID) time.Duration { return time.Millisecond << rng.IntN(13) }, 2, 2, 9 + maxPenalty},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := simulation{t, NewTable(owner), fileOf(256<<20 + 5), c.lag, map[copyOf]int{}, map[block.WorkerID]int64{}}
			s.run(rng, 100, c.shuffled)
			busiest := float64(slices.Max(slices.Collect(maps.Values(s.sent)))) / float64(s.file.Length)
			first, depth := float64(s.sent[worker(0)])/float64(s.file.Length), slices.Max(slices.Collect(maps.Values(s.depths)))
			t.Logf("%s: the busiest sent the file %.2f times, the first %.2f times; depth %d", c.name, busiest, first, depth)
			if busiest > c.busiest || first > c.first || depth > c.depth {
				t.Errorf("want at most %v, %v and %d", c.busiest, c.first, c.depth)
			}
		})
	}
}

func TestReferralsOverTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, file := NewTable(owner), fileOf(20<<20)
		ask := func(who, failed, want block.WorkerID) {
			t.Helper()
			req := blockio.ReferRequest{Extent: file.Geometry().Whole(), Slowest: blockio.Lag{Worker: failed, Took: Failed}}
			if got := table.Refer(file, who, req); len(got) != 1 || got[0].Worker != want || got[0].Extent != req.Extent {
				t.Errorf("%s got %+v, want all from %s", who, got, want)
			}
		}
		ask("a", "", owner)
		ask("b", "", owner)
		ask("c", "", "a")
		ask("a", "", owner) // c may be waiting for it
		ask("d", "a", "b")
		ask("e", "", "b")
		ask("f", "", "c")
		time.Sleep(lagTTL)
		ask("g", "", "a")
		time.Sleep(regionTTL)
		ask("h", "", owner)
	})
}

func TestTableIsBounded(t *testing.T) {
	table, file := NewTable(owner), fileOf(1<<50)
	for i := range maxHolders {
		e := block.Extent{Offset: int64(i/3) * regionPages * block.PageSize, Length: 1}
		table.Refer(file, worker(i), blockio.ReferRequest{Extent: e, Slowest: blockio.Lag{Worker: worker(i), Took: Failed}})
	}
	holders := 0
	for _, r := range table.regions.Values() {
		holders += len(r.holders)
	}
	if holders < maxHolders-4 || holders > maxHolders+1 || table.lags.peaks.Len() > maxLags {
		t.Errorf("%d holders and %d lags are remembered", holders, table.lags.peaks.Len())
	}
}
