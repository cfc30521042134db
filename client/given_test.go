package client

import (
	"errors"
	"strconv"
	"testing"

	"millrace/internal/must"
)

func TestVeryLongListingsContinueOnlyInOrder(t *testing.T) {
	t.Parallel()
	name := func(i int) string { return strconv.Itoa(10_000_000 + i) }
	var g givenNames
	for i := range maxGivenNames + 10 {
		_, err := g.add(name(i))
		must.OK(t, err)
	}
	must.OK(t, g.restart())
	for _, i := range []int{0, maxGivenNames + 9, maxGivenNames + 10} {
		if isNew, err := g.add(name(i)); err != nil || isNew != (i == maxGivenNames+10) {
			t.Errorf("name %d is new: %v, %v", i, isNew, err)
		}
	}
	if _, err := g.add(name(5)); !errors.Is(err, errListingCut) || !errors.Is(g.restart(), errListingCut) {
		t.Errorf("without an order: %v", err)
	}
}
