package gobseq

import (
	"bytes"
	"encoding/gob"
	"iter"
	"slices"
	"testing"

	"millrace/internal/must"
)

func TestSequencesFollowEachOther(t *testing.T) {
	type pair struct{ A, B int }
	all := []pair{{1, 2}, {3, 4}, {0, 5}, {6, 0}, {}}
	var wire bytes.Buffer
	to, from := gob.NewEncoder(&wire), gob.NewDecoder(&wire)
	for n := range len(all) + 1 {
		must.OK(t, Write(to, slices.Values(all[:n]), 2))
	}
	var values iter.Seq[pair]
	var err error
	for n := range len(all) + 1 {
		Read(from, &values, &err)
		if got := slices.Collect(values); !slices.Equal(got, all[:n]) || err != nil {
			t.Errorf("got %v and %v, want %v", got, err, all[:n])
		}
	}
	Read(from, &values, &err)
	if got := slices.Collect(values); err == nil {
		t.Errorf("got %v behind the end", got)
	}
}
