package writes

import (
	"errors"
	"testing"

	"millrace/internal/fairshare"
)

func TestOneUsersDraftsLeaveSomeForOthers(t *testing.T) {
	for refusal, l := range map[string]limits{
		"open for writing, 2 of them for ann": {drafts: fairshare.New(2), onDisk: fairshare.New(9)},
		"raise the worker's ulimit":           {drafts: fairshare.New(9), onDisk: fairshare.New(2)},
	} {
		withRig(t, func(t *testing.T, r *rig) {
			t.Helper()
			r.s.limits, r.user = l, "ann"
			r.says(errors.Join(r.write("b", "hers"), r.write("c", "hers")), "")
			r.says(r.write("d", "hers"), refusal)
			r.user = "bob"
			r.says(errors.Join(r.write("a", "his"), r.commit("a")), "")
			r.endsWith("his")
			for _, user := range []string{"ann", "bob"} {
				if held := l.drafts.Held(user) + l.onDisk.Held(user); held != 0 {
					t.Errorf("%s still holds %d slots", user, held)
				}
			}
		})
	}
}
