package readahead

import (
	"math/rand/v2"
	"slices"
	"testing"

	"millrace/block"
)

// fills misses at each offset, and returns after how many misses which block is filled.
func fills(offsets []int64, from Source) (int, Plan) {
	f := open(gib, gib)
	for i, off := range offsets {
		if p := f.Note(block.Extent{Offset: off, Length: 4 * kib}, Miss, from); p.Fill {
			return i + 1, p
		}
	}
	return 0, Plan{}
}

func TestShuffledReaderFillsItsBlock(t *testing.T) {
	second := geometry(gib).Block(1)
	pages := int(second.Length / block.PageSize)
	for seed := range uint64(200) {
		var offsets []int64
		for _, page := range rand.New(rand.NewPCG(seed, 0)).Perm(pages) {
			offsets = append(offsets, second.Offset+int64(page)*block.PageSize)
		}
		if n, p := fills(offsets, window(64)); n < pages/fillShare || n > pages/4 || p.Extent != second {
			t.Fatalf("seed %d: %v is filled after %d misses", seed, p.Extent, n)
		}
		if n, _ := fills(offsets, window(0)); n > 0 {
			t.Fatal("a block is filled although read-ahead is off")
		}
	}
}

func TestScansFillNothing(t *testing.T) {
	grid := func(outer, outerStep, inner, innerStep int64) (offsets []int64) {
		for i := range outer * inner {
			offsets = append(offsets, i/inner*outerStep+i%inner*innerStep)
		}
		return offsets
	}
	backward, overtaking := grid(32, 4*mib, 4, 512*kib), grid(32, 4*mib, 4, 512*kib)
	slices.Reverse(backward)
	for batch := range slices.Chunk(overtaking, 16) {
		slices.Reverse(batch)
	}
	for name, offsets := range map[string][]int64{
		"row group by row group":  grid(32, 4*mib, 4, 512*kib),
		"column by column":        grid(6, 512*kib, 32, 4*mib),
		"a thread each row group": grid(20, 512*kib, 8, 16*mib),
		"from the end":            backward,
		"by a thread pool":        overtaking,
	} {
		if n, _ := fills(offsets, window(64)); n > 0 {
			t.Errorf("%s: a block is filled after %d misses", name, n)
		}
	}
}

// The kernel reads so much around a page that a program touches in a mapped file.
const aroundFault = 3 * mib / 2

func TestPageFaultsAreNoSequence(t *testing.T) {
	for stride, most := range map[int64]int64{3_000_000: 12 * mib, 5 * mib: 55 * mib, 10 * mib: 55 * mib} {
		f := open(gib, gib)
		for i := range int64(100) {
			run(f, block.Extent{Offset: i * stride, Length: aroundFault}, mib/2, Miss, window(64))
		}
		if got := f.tracker.Fetched.Load(); got > most {
			t.Errorf("100 faults, one every %d bytes: %d MiB are fetched ahead", stride, got/mib)
		}
	}
}

// faulted has what was read around a fault every 3 MiB.
type faulted struct{ window }

func (faulted) Has(e block.Extent) bool { return e.Offset%(3*mib)+e.Length <= aroundFault }

func TestScanAfterPageFaults(t *testing.T) {
	f := open(gib, gib)
	for i := range int64(100) {
		found := Miss
		if i > 0 && f.streams[0].ahead > i*3*mib+aroundFault {
			found = InFlight
		} else if i > 10 {
			t.Fatalf("gap %d was not fetched ahead", i)
		}
		run(f, block.Extent{Offset: i*3*mib + aroundFault, Length: 3*mib - aroundFault}, mib/2, found, faulted{64})
	}
}
