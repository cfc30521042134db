package replica

import (
	"testing"

	"millrace/api"
)

func TestAreRemote(t *testing.T) {
	in := func(domains ...string) *api.SegmentPlaces {
		of := &api.SegmentPlaces{}
		for _, d := range domains {
			of.Replicas = append(of.Replicas, &api.ReplicaPlace{Domain: d})
		}
		return of
	}
	n := &Node{}
	n.Domain = "here"
	for _, c := range []struct {
		places map[uint64]*api.SegmentPlaces
		want   bool
	}{
		{nil, false},
		{map[uint64]*api.SegmentPlaces{1: in("there", "here")}, false},
		{map[uint64]*api.SegmentPlaces{1: in("there", "far")}, true},
		{map[uint64]*api.SegmentPlaces{1: in("there"), 2: in("here"), 3: in("far")}, true},
	} {
		if got := n.AreRemote(c.places); got != c.want {
			t.Errorf("%v: %v", c.places, got)
		}
	}
}
