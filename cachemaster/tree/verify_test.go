package tree

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"millrace/api"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

// pager returns one with pages of some rows, which calls between after each.
func (f *fixture) pager(rows int, between func() error) *Pager {
	p := NewPager(func(read func(*Tx) error) error { return read(f.overlay.Begin(f.file)) }, between)
	p.size = rows
	return p
}

func idle() error { return nil }

// verify returns the problems, each with the paths of its inode.
func (f *fixture) verify(p *Pager, tops ...uint64) (_ Verified, problems string) {
	f.t.Helper()
	seen, err := p.Verify(tops, func(one Problem) {
		if one.Inode.Exists() {
			problems += fmt.Sprintf("%q: ", p.Paths(one.Inode, 2))
		}
		problems += one.Text + "\n"
	})
	must.OK(f.t, err)
	return seen, problems
}

// sample is a tree with all kinds of rows: a/b/, f with three extents, its link a/g, and a removed file.
type sample struct {
	*fixture

	a, b, file, removed Inode
	sealed              uint64 // the segment of the files
}

func newSample(t *testing.T) *sample {
	t.Helper()
	s := &sample{fixture: newFixture(t)}
	a := s.mkdir(s.root, "a")
	b := s.mkdir(a, "b")
	var file uint64
	for _, offset := range []int64{0, 100, 200} {
		file = s.ok(s.write("f", offset, "0123456789")).GetId()
	}
	s.ok(opOf(&api.TreeLink{Inode: file, At: at(a, "g")}))
	s.ok(opOf(&api.TreeSetAttr{Inode: file, Attr: &api.AttrChange{Xattrs: []*api.Xattr{{Name: []byte("user.x"), Value: []byte("1")}}}}))
	s.ok(s.write("removed", 0, "first"))
	s.ok(s.write("removed", 0, "second", replacing))
	s.removed = inodeOf(s.ok(opOf(&api.TreeUnlink{At: at(s.root, "removed")})))
	s.sealed = s.segment
	s.nextSegment(s.sealed)
	s.store()
	s.a, s.b, s.file = s.needInode(a), s.needInode(b), s.needInode(file)
	return s
}

func (s *sample) changeSegment(change func(*api.TreeSegment)) {
	segment := s.Segment(s.sealed)
	change(segment)
	s.save(key(segments, s.sealed), segment)
}

func (s *sample) extentKey(end uint64) string { return key(extents, s.file.GetContent(), end) }

func TestVerifyFindsDamage(t *testing.T) {
	t.Parallel()
	const none = 1 << 40
	// By what is said. Those that begin with a star are found only by a check of all tables.
	for want, damage := range map[string]func(*sample){
		`["f" "a/g"]: inode 6 counts 3 links, and has 2`: func(s *sample) { s.file.Links++; s.saveInode(s.file) },

		"which is missing or removed":       func(s *sample) { s.delete(key(inodes, s.file.ID)) },
		"cannot be decoded":                 func(s *sample) { s.put(key(inodes, s.file.ID), []byte{0xff}) },
		"which has no such entry":           func(s *sample) { s.delete(key(entries, s.a.ID) + "g") },
		"has another name":                  func(s *sample) { s.put(key(entries, s.a.ID)+"up/", encodeNumber(s.root)) },
		`"b" twice`:                         func(s *sample) { s.put(key(entries, s.a.ID)+"b", encodeNumber(s.file.ID)) },
		"counts 2 subdirectories":           func(s *sample) { s.a.Subdirs++; s.saveInode(s.a) },
		"no path leads to":                  func(s *sample) { s.a.Parent = s.b.ID; s.saveInode(s.a) },
		"is no root":                        func(s *sample) { s.b.Parent = 0; s.saveInode(s.b) },
		"was not given out":                 func(s *sample) { s.put(counterKey, encodeNumber(s.b.ID)) },
		"of another inode or version":       func(s *sample) { s.delete(key(contents, s.file.GetContent())) },
		"extended attributes, and has 0":    func(s *sample) { s.delete(key(xattrs, s.file.ID) + "user.x") },
		"its extents have 20 up to 210":     func(s *sample) { s.delete(s.extentKey(110)) },
		"counts 30 bytes up to 209":         func(s *sample) { s.file.Size--; s.saveInode(s.file) },
		"ends at 111 and is not valid":      func(s *sample) { s.put(s.extentKey(111), s.get(s.extentKey(110))) },
		"that the index of segment 3 lacks": func(s *sample) { s.delete(key(bySegment, s.sealed, s.file.GetContent(), 110)) },
		"does not lie there":                func(s *sample) { s.put(key(bySegment, s.sealed, none, 1), nil) },
		"segment 3, which is missing":       func(s *sample) { s.delete(key(segments, s.sealed)) },
		"behind the length":                 func(s *sample) { s.changeSegment(func(g *api.TreeSegment) { g.Length = 1 }) },
		"counts 42 live bytes":              func(s *sample) { s.changeSegment(func(g *api.TreeSegment) { g.Live++ }) },
		"no session holds it":               func(s *sample) { s.changeSegment(func(g *api.TreeSegment) { g.Open = true }) },
		"has ended or does not know it":     func(s *sample) { s.changeSegment(func(g *api.TreeSegment) { g.Holder = s.session }) },
		"has a tombstone":                   func(s *sample) { s.put(tombstoneKey(worker, s.sealed), nil) },

		"*counts 1 bytes in 4 inodes": func(s *sample) { s.save(key(volumes, volume), &api.TreeVolume{Root: s.root, Bytes: 1, Inodes: 4}) },
		"*more or fewer users": func(s *sample) {
			s.copy(s.file.ID, "copy", false)
			content := s.contentOf(s.file)
			content.Users++
			s.save(key(contents, s.file.GetContent()), content)
		},
		"*volume 2 has no root":      func(s *sample) { s.save(key(volumes, 2), &api.TreeVolume{Root: s.root}) },
		"*is no directory":           func(s *sample) { s.put(key(entries, none)+"x", encodeNumber(s.file.ID)) },
		"*counts no further names":   func(s *sample) { s.put(key(links, s.b.ID, s.root)+"x", nil) },
		"*counts no extended":        func(s *sample) { s.put(key(xattrs, s.b.ID)+"user.x", nil) },
		"*and has an index":          func(s *sample) { s.put(key(bySegment, none, none, 1), nil) },
		"*has ended, and has locks":  func(s *sample) { s.saveLock(Lock{none, byPath("/f")}) },
		"*has another holder":        func(s *sample) { s.put(key(holds, s.session, s.sealed), nil) },
		"*of table c, and it is not": func(s *sample) { s.save(key(contents, none), &api.TreeContent{Inode: s.file.ID}) },
		"*of table x, and it is not": func(s *sample) { s.put(key(extents, none, 110), s.get(s.extentKey(110))) },
		"*of table i, and it is not": func(s *sample) { s.removed.ID = none; s.saveInode(s.removed) },
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			s := newSample(t)
			damage(s)
			want, onlyAll := strings.CutPrefix(want, "*")
			for _, rows := range []int{1, pageRows} {
				if _, got := s.verify(s.pager(rows, idle)); !strings.Contains(got, want) {
					t.Errorf("all tables, in pages of %d:\n%s", rows, got)
				}
				if _, got := s.verify(s.pager(rows, idle), s.root); strings.Contains(got, want) == onlyAll {
					t.Errorf("from the root, in pages of %d:\n%s", rows, got)
				}
			}
		})
	}
}

func TestVerifyCounts(t *testing.T) {
	t.Parallel()
	s := newSample(t)
	for _, c := range []struct {
		tops []uint64
		want Verified
	}{
		{nil, Verified{4, []uint64{s.sealed, s.segment}, true}},
		{[]uint64{s.root}, Verified{4, []uint64{s.sealed}, false}},
		{[]uint64{s.file.ID}, Verified{1, []uint64{s.sealed}, false}},
		{[]uint64{s.b.ID}, Verified{1, nil, false}},
	} {
		got, problems := s.verify(s.pager(2, idle), c.tops...)
		s.require(fmt.Sprint(got) == fmt.Sprint(c.want) && problems == "", "below %v: %v, want %v\n%s", c.tops, got, c.want, problems)
	}
}

func TestVerifyStopsWithoutAProblem(t *testing.T) {
	t.Parallel()
	s := newSample(t)
	for last, err := 1, context.Canceled; err != nil; last++ {
		pages := 0
		_, err = s.pager(1, func() error {
			if pages++; pages == last {
				return context.Canceled
			}
			return nil
		}).Verify(nil, func(p Problem) { t.Errorf("stopped after page %d: %s", last, p.Text) })
		s.require(errors.Is(err, context.Canceled) == (pages == last), "stopped after page %d of %d: %v", last, pages, err)
	}
}

// TestVerifyUnderChanges has the model change the tree between the pages.
func TestVerifyUnderChanges(t *testing.T) {
	t.Parallel()
	rng := testmode.Rand(t)
	for range testmode.Bulk(t, 3, 30) {
		verifyUnderChanges(t, rng)
	}
}

func verifyUnderChanges(t *testing.T, rng *rand.Rand) {
	t.Helper()
	m := &model{fixture: newFixture(t), rng: rng, dir: t.TempDir() + "/root"}
	must.OK(t, errors.Join(os.Mkdir(m.dir, 0o700), unix.Chmod(m.dir, 0o1777)))
	m.hasXattrs = unix.Setxattr(path.Dir(m.dir), "user.probe", nil, 0) == nil
	for left := 600; left > 0; {
		p := m.pager(1+m.rng.IntN(3), func() error {
			left--
			pick(m, m.make, m.link, m.unlink, m.unlink, m.unlink, m.rename, m.setXattr, m.commit, m.commit, m.upkeep, m.compact, m.advanceWrite)()
			return nil
		})
		_, problems := m.verify(p, pick(m, nil, []uint64{m.root})...)
		m.require(problems == "", "false alarms:\n%s", problems)
	}
}

func TestBuryHitsNoNamedReplica(t *testing.T) {
	t.Parallel()
	f := newReplicated(t)
	fill := func(name string) uint64 {
		id := f.segment
		f.ok(f.write(name, 0, "data"))
		f.nextSegment(id)
		return id
	}
	free := func(name string) {
		f.ok(opOf(&api.TreeUnlink{At: at(f.root, name)}))
		f.purge(nil)
	}
	kept, retainedID := fill("kept"), fill("retained")
	copied := f.ok(opOf(&api.TreeReplicas{Segment: kept, Add: "w2"})).GetId()
	elsewhere := f.ok(opOf(&api.TreeReplicas{Segment: kept, Add: "w4"})).GetId()
	f.ok(opOf(&api.TreeBackup{}))
	free("retained")
	fill("old")
	buried := fill("buried")
	free("buried")
	stray := f.mkdir(f.root, "its number is no replica's")

	named := map[uint64]bool{}
	p := f.pager(1, idle)
	for w, id := range p.Replicas() {
		named[id] = named[id] || w == "w2"
	}
	must.OK(t, p.Pause())
	spared := []uint64{kept, retainedID, copied, buried, f.segment}
	f.require(!named[elsewhere] && !slices.ContainsFunc(spared, func(id uint64) bool { return !named[id] }), "w2 has %v", named)

	bury := func(w string, ids ...uint64) *api.TreeOp {
		return &api.TreeOp{Change: &api.TreeOp_Bury{Bury: &api.TreeBury{Worker: w, Replicas: ids}}}
	}
	before := f.rows()
	f.require(f.ok(bury("w2", append(spared, f.Counter()+1)...)).GetId() == 0 && maps.Equal(before, f.rows()), "a replica that is named was buried")
	f.refused(errs.Invalid, bury("w2\x00", stray))
	f.require(f.ok(bury("w2", stray, elsewhere, stray)).GetId() == 2, "not both were buried")
	f.wantTombstones("w2", buried, stray) // the backup may name the other one
	f.ok(opOf(&api.TreePurge{BackupsBeforeNs: f.now}))
	f.wantTombstones("w2", retainedID, elsewhere, buried, stray)
	f.wantTombstones("w4")
}
