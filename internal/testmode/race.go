//go:build race

package testmode

// Race reports whether the race detector is on. It makes a sync.Pool drop items at
// random and takes memory of its own, so allocations and memory are measured only
// without it.
const Race = true
