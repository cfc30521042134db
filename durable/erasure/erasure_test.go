package erasure

import (
	"bytes"
	"slices"
	"testing"

	"millrace/block"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

// TestParityIsThatOfTheFormat keeps a new version of the library from changing what is stored.
func TestParityIsThatOfTheFormat(t *testing.T) {
	t.Parallel()
	got, err := New().Encode([]byte{1, 0, 0, 0, 16, 0, 1, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1})
	must.OK(t, err)
	want := Shards{{1, 0, 0, 0, 16}, {0, 1, 0, 0, 0}, {0, 0, 1, 0, 0}, {0, 0, 0, 1, 0}, {0x1b, 0x1c, 0x12, 0x14, 0xad}, {0x1c, 0x1b, 0x14, 0x12, 0xdd}}
	if !slices.EqualFunc(got[:], want[:], bytes.Equal) {
		t.Errorf("the shards are %x, want %x", got, want)
	}
}

func TestAnyFourShardsGiveAnyRangeOfTheOthers(t *testing.T) {
	t.Parallel()
	code, rng := New(), testmode.Rand(t)
	for _, length := range []int{1, 2, 3, 4, 5, 41, 4099, 300_001} {
		segment := make([]byte, 2*length+8)
		for i := range segment { // also its spare capacity
			segment[i] = byte(rng.Uint32())
		}
		want := append(slices.Clone(segment[:length]), make([]byte, -length&3)...)
		all, err := code.Encode(segment[:length])
		must.OK(t, err)
		if !bytes.Equal(slices.Concat(all[:block.DataShards]...), want) {
			t.Fatalf("the data shards of %d bytes are not these, followed by zeros", length)
		}
		for pair := range block.Shards * block.Shards {
			lost, other, from := pair/block.Shards, pair%block.Shards, rng.IntN(len(all[0]))
			left, p := all, make([]byte, 1+rng.IntN(len(all[0])-from))
			for i := range left {
				left[i] = left[i][from:][:len(p)]
			}
			left[lost], left[other] = nil, nil
			if must.OK(t, code.Decode(p, uint32(lost+1), left)); !bytes.Equal(p, all[lost][from:][:len(p)]) {
				t.Fatalf("%d bytes: shard %d is wrong without %d", length, lost+1, other+1)
			}
		}
	}
}

func TestTooFewOrWrongShardsAreNoticed(t *testing.T) {
	t.Parallel()
	code := New()
	all, err := code.Encode([]byte("any bytes of a segment"))
	must.OK(t, err)
	must.OK(t, code.Prove(all))
	if code.Decode(make([]byte, len(all[0])), 1, Shards{3: all[3], 4: all[4], 5: all[5]}) == nil {
		t.Error("three shards give a fourth")
	}
	for i := range all {
		if all[i][2] ^= 1; code.Prove(all) == nil {
			t.Errorf("a wrong bit of shard %d passes the proof", i+1)
		}
		all[i][2] ^= 1
	}
}
