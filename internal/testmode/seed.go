package testmode

import (
	"cmp"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
)

// seedEnv is the environment variable with the seed of a run.
const seedEnv = "MILLRACE_SEED"

// drawn counts the seeds that each test has had, by its name.
var drawn = struct { //nolint:gochecknoglobals // it outlives the tests that -count repeats
	sync.Mutex
	byTest map[string]uint64
}{byTest: map[string]uint64{}}

// Seed returns a seed for the test's random decisions: that of MILLRACE_SEED, or 1.
// Each further call under the same name gets the next number, so the repetitions of
// -count differ from each other, and the same command draws the same seeds.
func Seed(tb testing.TB) uint64 {
	tb.Helper()
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv(seedEnv), "1"), 10, 64)
	if err != nil {
		tb.Fatalf("%s must be a number: %v", seedEnv, err)
	}
	drawn.Lock()
	defer drawn.Unlock()
	seed += drawn.byTest[tb.Name()]
	drawn.byTest[tb.Name()]++
	tb.Logf("seed %d", seed)
	return seed
}

// Rand returns a generator with a Seed. It is for one goroutine.
func Rand(tb testing.TB) *rand.Rand {
	tb.Helper()
	return rand.New(rand.NewPCG(Seed(tb), 0))
}
