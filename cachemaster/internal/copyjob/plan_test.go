package copyjob

import (
	"slices"
	"strconv"
	"testing"

	"millrace/block"
	"millrace/cachemaster/fsm"
	"millrace/internal/attr"
	"millrace/internal/must"
)

func TestMoreHardLinksThanAJobTracks(t *testing.T) {
	c := &Copy{to: fsm.Mount{Native: &fsm.Native{}}, source: side{root: "/src"}}
	var failed []string
	f := finisher{Copy: c, groups: make(map[string]*node, maxGroups), fail: func(name string, _ error) { failed = append(failed, name) }}
	p := planner{Copy: c, shared: make(map[uint64]bool, maxGroups)}
	for i := range maxGroups {
		f.groups[strconv.Itoa(i)], p.shared[uint64(i)] = nil, true
	}
	dst := &node{ticket: &block.Ticket{}, stored: &stored{inode: attr.Inode{Number: maxGroups, Links: 2}}}
	for _, key := range []string{"a", "b"} {
		src := &node{key: key, group: "of " + key}
		_, err := f.link(t.Context(), pair{a: src})
		must.OK(t, err)
		if !p.isShared(src, dst, false) {
			t.Errorf("%s would be written to a file that has another name", key)
		}
	}
	if !slices.Equal(failed, []string{"/src/a"}) {
		t.Errorf("the job fails for %q", failed)
	}
}
