package group

import (
	"reflect"
	"testing"

	"millrace/api"
	"millrace/cachemaster/internal/consensus"
)

func TestLocationsOf(t *testing.T) {
	t.Parallel()
	says := func(cluster string, generation uint64, id, address string) *api.LeaderReply {
		return &api.LeaderReply{ClusterId: cluster, Generation: generation, OwnId: id, OwnRaft: address}
	}
	got := locationsOf([]*api.LeaderReply{
		nil, // it has not answered
		says("", 1, "empty", "e:1"),
		says("ours", 0, "replaced", "r:1"),
		says("ours", 1, "m1", "a:1"), says("ours", 1, "m1", "a:1"), // by its name and by its IP address
		says("theirs", 1, "m1", "b:1"),
		says("ours", 1, "cloned", "c:1"), says("ours", 1, "cloned", "d:1"),
	}, "ours", 1)
	if want := (consensus.Locations{Members: map[string]string{"m1": "a:1"}, Foreign: []string{"b:1"}}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
