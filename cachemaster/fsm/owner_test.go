package fsm

import (
	"fmt"
	"testing"

	"go.etcd.io/bbolt"

	"millrace/cachemaster/tree"
)

type discard struct{}

func (discard) put(string, string, any)      {}
func (discard) previous() uint64             { return 0 }
func (discard) remove(string, string)        {}
func (discard) update(func(*bbolt.Tx) error) {}

func (discard) changeTrees(func(*tree.Tx) error) error { return nil }

func TestOneUserLeavesPlacesToOthers(t *testing.T) {
	t.Parallel()
	for repeat, want := range map[Repeat][]int{{}: {900, 10, 90}, {OnChange: true}: {90, 1, 9}} {
		s := &State{Jobs: map[string]Job{}}
		for i, owner := range []Owner{"client/ann", "client/bob", "admin/root"} {
			n := 0
			for submitJob(s, discard{}, 1, &SubmitJob{ID: fmt.Sprint(owner, n), Spec: Spec{Owner: owner}, Repeat: repeat}).Err == nil {
				n++
			}
			if n != want[i] {
				t.Errorf("%+v: %s submitted %d, want %d", repeat, owner, n, want[i])
			}
		}
	}
}
