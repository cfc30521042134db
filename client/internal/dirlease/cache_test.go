package dirlease

import (
	"fmt"
	"path"
	"slices"
	"testing"
	"time"
)

const (
	dir, file = 10, 11
	term      = 2 * time.Second
)

// rig has the complete directory /d with the file f. Values are paths.
type rig struct {
	*Cache[string]

	t   *testing.T
	now time.Time
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := &rig{t: t, now: time.Now()}
	r.Cache = New[string](func() time.Time { return r.now })
	r.renew()
	r.Put(r.Ask(), item("/d", dir))
	r.Put(r.Ask(), item("/d/f", file))
	r.PutPage(r.Ask(), dir, "/d", "", "", []string{"f", "listed"})
	return r
}

func item(p string, inode uint64) Item[string] {
	return Item[string]{Value: p, Path: p, Inode: inode, Lease: dir, Holder: 7, Reported: inode == file}
}

func (r *rig) renew(recalled ...uint64) { r.Renewed(r.Renew(), 7, term, recalled) }

// shows compares the answers about the directory, the file, and the names f, g and listed: "?" for none, and "-" for a missing name.
func (r *rig) shows(want string) {
	r.t.Helper()
	var got []string
	add := func(p string, ok bool) {
		switch {
		case !ok:
			got = append(got, "?")
		case p == "":
			got = append(got, "-")
		default:
			got = append(got, path.Base(p))
		}
	}
	add(r.Stat(dir))
	add(r.Stat(file))
	for _, name := range []string{"f", "g", "listed"} {
		p, _, ok := r.Lookup(dir, name)
		add(p, ok)
	}
	if fmt.Sprint(got) != "["+want+"]" {
		r.t.Fatalf("it shows %v, want %s", got, want)
	}
}

const (
	everything = "d f f - ?"
	nothing    = "? ? ? ? ?"
)

func TestLeasesLastFromTheSendingOfARenewal(t *testing.T) {
	r := newRig(t)
	renewal := r.Renew()
	r.now = r.now.Add(term - 1)
	r.Renewed(renewal, 7, term, nil)
	r.shows(everything)
	r.now = r.now.Add(1)
	r.shows(nothing)
	r.renew()
	r.shows(everything)
	r.Renewed(r.Renew(), 0, 0, nil)
	if r.shows(nothing); r.Renew().Left != 7 {
		t.Error("the leader is not told")
	}
}

func TestOvertakenAnswersAreNotCached(t *testing.T) {
	for name, c := range map[string]struct {
		overtake func(*rig)
		want     string
	}{
		"nothing":      {func(*rig) {}, everything},
		"recall":       {func(r *rig) { r.renew(dir) }, nothing},
		"new holder":   {func(r *rig) { r.Leave(); r.Renewed(r.Renew(), 8, term, nil) }, nothing},
		"commit":       {func(r *rig) { r.Change(file).End(Item[string]{}) }, "d ? ? - ?"},
		"long commit":  {func(r *rig) { r.Change(file) }, "d ? ? - ?"},
		"unlink":       {func(r *rig) { r.Change(0, Name{Dir: dir, Name: "f"}).End(Item[string]{}) }, "? ? ? - ?"},
		"create":       {func(r *rig) { r.Change(0, Name{Dir: dir, Name: "g"}).End(Item[string]{}) }, "? f f ? ?"},
		"by path":      {func(r *rig) { r.Change(0, Name{Path: "/d/f"}).End(Item[string]{}) }, "d ? ? - ?"},
		"failed write": {func(r *rig) { r.Change(file).Fail() }, nothing},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.renew(dir)
			asked := r.Ask()
			c.overtake(r)
			r.Put(asked, item("/d", dir))
			r.Put(asked, item("/d/f", file))
			r.PutName(asked, dir, "/d", "f", file)
			r.PutName(asked, dir, "/d", "g", 0)
			r.shows(c.want)
		})
	}
}

func TestOwnChanges(t *testing.T) {
	r := newRig(t)
	f, g := Name{Dir: dir, Name: "f"}, Name{Dir: dir, Name: "g"}
	rename := r.Change(0, f, g)
	r.shows(nothing)
	rename.End(item("/d/g", file), 0, file)
	r.shows("? g - g ?")

	first, second := r.Change(file), r.Change(file) // nobody knows their order
	second.End(item("/d/g", file))
	first.End(item("/d/g", file))
	r.shows("? ? - ? ?")

	unlink := r.Change(0, g)
	r.renew(dir) // somebody else makes the name again
	r.Put(r.Ask(), item("/d/f", file))
	unlink.End(Item[string]{}, 0)
	r.shows("? f f ? ?")

	r.Change(0, Name{Path: "/d/f"}).End(Item[string]{}, 0)
	r.shows(nothing)
}

func TestRepeatedAnswerToAnEarlierHolder(t *testing.T) {
	r := newRig(t)
	r.Change(file).Fail()
	r.Renewed(r.Renew(), 8, term, nil)
	r.Change(file).End(item("/d/f", file))
	r.shows(nothing)
}

func TestOnlyAWholeListingCompletes(t *testing.T) {
	for name, c := range map[string]struct {
		between func(*rig)
		cursor  string
		want    string
	}{
		"whole":    {func(*rig) {}, "f", "? ? ? - ?"},
		"gap":      {func(*rig) {}, "h", nothing},
		"recalled": {func(r *rig) { r.renew(dir) }, "f", nothing},
		"changed":  {func(r *rig) { r.Change(0, Name{Dir: dir, Name: "a"}).End(Item[string]{}) }, "f", nothing},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.renew(dir)
			r.PutPage(r.Ask(), dir, "/d", "", "f", []string{"f"})
			r.shows(nothing)
			c.between(r)
			r.PutPage(r.Ask(), dir, "/d", c.cursor, "", []string{"listed"})
			r.shows(c.want)
		})
	}
}

func TestListingLastsUntilAChange(t *testing.T) {
	const sub = 12
	whole := Listing[string]{Names: []string{"f", "sub"}, Items: []Item[string]{item("/d/f", file), {Inode: sub}}}
	for name, c := range map[string]struct {
		change func(*rig)
		stays  bool
	}{
		"elsewhere": {func(r *rig) { r.Change(0, Name{Dir: sub, Name: "f"}).End(Item[string]{}) }, true},
		"commit":    {func(r *rig) { r.Change(file).End(item("/d/f", file)) }, false},
		"create":    {func(r *rig) { r.Change(0, Name{Dir: dir, Name: "g"}) }, false},
		"expiry":    {func(r *rig) { r.now = r.now.Add(term) }, false},
		"recall":    {func(r *rig) { r.renew(dir) }, false},
		"scan":      {func(r *rig) { r.renew(dir); r.PutListing(r.Ask(), dir, "/d", whole) }, false},
	} {
		r := newRig(t)
		r.PutListing(r.Ask(), dir, "/d", whole)
		if c.change(r); (r.Listing(dir) != nil) != c.stays {
			t.Errorf("%s: want it to stay: %v", name, c.stays)
		}
	}
}

func TestUsesAreReportedOnce(t *testing.T) {
	r := newRig(t)
	r.shows(everything)
	if first, second := r.Renew().Used, r.Renew().Used; !slices.Equal(first, []uint64{file}) || len(second) > 0 {
		t.Errorf("reported %v, and then %v", first, second)
	}
	if r.now = r.now.Add(idleAfter + 1); !r.Idle() {
		t.Error("it is not idle")
	}
}

func TestBytesAreBounded(t *testing.T) {
	r := newRig(t)
	if r.renew(dir); r.bytes != 0 {
		t.Fatalf("it counts %d bytes for nothing", r.bytes)
	}
	for i := range uint64(maxBytes / itemBytes) {
		r.Put(r.Ask(), item(fmt.Sprint("/d/", i), 100+i))
	}
	if len(r.items) > 0 || r.Renew().Left != 7 {
		t.Errorf("it has kept %d items, and its holder", len(r.items))
	}
}
