// Package erasure is the Reed-Solomon code of cold segments: four shards of data and two of parity
// (FORMAT.md). It computes on bytes in memory, and knows neither files nor the cluster.
//
// Invariants:
//   - Any four shards give the other two.
//   - A byte of a shard depends only on the bytes at the same offset in the others, so any range
//     can be decoded by itself.
package erasure

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/klauspost/reedsolomon"

	"millrace/block"
)

// Shards are the same range of all shards of a segment: number 1 first. A missing one is empty.
type Shards [block.Shards][]byte

// Code is safe for concurrent use.
type Code struct{ rs reedsolomon.Encoder }

// New returns the code. It starts no goroutines.
func New() Code {
	rs, _ := reedsolomon.New(block.DataShards, block.Shards-block.DataShards, reedsolomon.WithMaxGoroutines(1)) // fails for other numbers only
	return Code{rs}
}

// Space returns the capacity with which Encode needs no more memory for a segment.
func Space(segmentLength int64) int64 { return block.Shards * block.ShardSize(segmentLength) }

// Encode cuts a segment, which is not empty, into shards. They share its memory, and overwrite its
// spare capacity.
func (c Code) Encode(segment []byte) (all Shards, _ error) {
	size := int(block.ShardSize(int64(len(segment))))
	whole := slices.Grow(segment, block.Shards*size-len(segment))[:block.Shards*size]
	clear(whole[len(segment) : block.DataShards*size])
	for i := range all {
		all[i] = whole[i*size:][:size:size]
	}
	return all, c.rs.Encode(all[:])
}

// Decode fills p with the range of a missing shard, from four others.
func (c Code) Decode(p []byte, shard uint32, from Shards) error {
	var required [block.Shards]bool
	from[shard-1], required[shard-1] = p[:0], true
	var err error
	if shard <= block.DataShards {
		err = c.rs.ReconstructSome(from[:], required[:])
	} else { // parity is computed from all data
		err = c.rs.Reconstruct(from[:])
	}
	if err == nil && len(from[shard-1]) != len(p) {
		err = reedsolomon.ErrShardSize
	}
	if err != nil {
		return fmt.Errorf("decode shard %d: %w", shard, err)
	}
	return nil
}

// Prove checks that two data shards can be decoded from the other four, which takes all parity.
func (c Code) Prove(all Shards) error {
	without := all
	without[0], without[1] = nil, nil
	if err := c.rs.ReconstructData(without[:]); err != nil {
		return fmt.Errorf("decode without two shards: %w", err)
	}
	if !bytes.Equal(without[0], all[0]) || !bytes.Equal(without[1], all[1]) {
		return errors.New("the parity does not give the data")
	}
	return nil
}
