package openfile

import "testing"

func TestWhoseCloseCommits(t *testing.T) {
	t.Parallel()
	const first, second = 10, 11
	d := NewDraft(nil)
	want := func(when string, owner uint64, written, onlyEmptied bool) {
		t.Helper()
		if w, e := d.Owes(owner); w != written || e != onlyEmptied {
			t.Errorf("%s, owner %d: written %v, only emptied %v", when, owner, w, e)
		}
	}
	want("at first", first, false, false)
	d.Changed(Nobody)
	want("after O_TRUNC", first, false, true)
	d.Changed(first)
	want("after a write", first, true, false)
	want("after a write", second, false, false)

	committing, _ := d.Progress()
	d.Changed(second)
	if d.Committed(committing) {
		t.Error("a write during the commit counts as committed")
	}
	want("after the commit", first, false, false)
	want("after the commit", second, true, false)

	for i := range uint64(2 * maxAuthors) {
		d.Changed(100 + i)
	}
	want("with too many authors", 100+2*maxAuthors-1, true, false)
	if len(d.authors) > maxAuthors+1 {
		t.Errorf("%d authors are kept", len(d.authors))
	}
}
