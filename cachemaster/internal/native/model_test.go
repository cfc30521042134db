package native

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"millrace/api"
	"millrace/cachemaster/namespace"
	"millrace/cachemaster/tree"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testmode"
	"millrace/ufs"
)

var modelSeeds = flag.Uint64("seeds", 300, "how many seeds TestWriteBackModel tries without -short")

// TestWriteBackModel makes random changes under write-back while requests are lost and delayed, leaders
// change, the bucket refuses or is away, and others write to it. A failure is repeated by the name of
// its subtest.
func TestWriteBackModel(t *testing.T) {
	first, seeds := testmode.Seed(t)*100_000, testmode.Bulk(t, 14, *modelSeeds)
	for seed := first; seed < first+seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := newModel(t, seed)
				for i := range 120 {
					if m.step(); i == 40 {
						m.noRounds.Store(false)
					}
				}
				m.finish()
			})
		})
	}
}

// node is a file, directory or symbolic link of the model.
type node struct {
	kind      uint32
	data      string // or the target
	mode      uint32 // 0: nobody has set one
	staleMode uint32 // of a directory: the tree still has it, though somebody else has made the directory again
	inode     uint64 // while a writer has it open
	history   []version
	wasMarker bool // its upload may have waited for others
}

type version struct {
	data   string
	closed time.Time // zero if it was committed by time
}

// model is what a local file system would have. While it is blind, somebody else has changed the bucket, or
// changes were discarded. It cannot tell then what the cluster shows, until reconcile.
type model struct {
	*rig
	*witness

	random   *rand.Rand
	actions  []action
	names    map[string]*node
	changed  map[string]time.Time // when a name last did, or lost its node
	kinds    map[string]int       // by bit, whether a path has been a directory and whether something else
	repeated map[string]bool      // bytes that several files have had
	writers  []*node
	wasBlind bool
	blind    bool
	serial   int
}

func newModel(t *testing.T, seed uint64) *model {
	t.Helper()
	m := &model{
		rig: newRig(t, seed, []string{"s3://bucket", "file:///dir"}[seed%2], nil), random: rand.New(rand.NewPCG(seed, 0)),
		names: map[string]*node{"": {kind: syscall.S_IFDIR}}, changed: map[string]time.Time{}, kinds: map[string]int{}, repeated: map[string]bool{},
	}
	m.witness = newWitness(m.rig)
	m.noRounds.Store(seed%5 == 0) // the masters are upgraded halfway
	m.actions = m.someActions()
	for range m.random.IntN(12) {
		if p := m.newPath(); m.names[p] == nil && m.chance(0.3) {
			m.put(p, &node{kind: syscall.S_IFDIR})
			m.locked(func() { m.bucket.set(p+"/", object{}) })
		} else if m.names[p] == nil {
			m.put(p, &node{kind: syscall.S_IFREG, data: m.newData()})
			m.locked(func() { m.bucket.set(p, object{data: m.names[p].data, foreign: true}) })
			if dir, _ := ufs.Split(p); !m.bucket.fileSystem && m.chance(0.5) {
				m.locked(func() { delete(m.bucket.objects, dir+"/") })
			}
		}
	}
	f := faults{request: []float64{0, 0.1, 0.3}[m.random.IntN(3)], raft: []float64{0, 0.01, 0.05}[m.random.IntN(3)]}
	m.locked(func() { m.faults = f })
	m.logf("%+v, bucket %v", f, m.snapshot())
	return m
}

func (m *model) chance(p float64) bool { return m.random.Float64() < p }

func pick[T any](m *model, all []T) (one T) {
	if len(all) > 0 {
		one = all[m.random.IntN(len(all))]
	}
	return one
}

func (m *model) require(holds bool, format string, a ...any) {
	m.t.Helper()
	if !holds {
		m.t.Fatalf("%s\nbucket: %v\nkeys:%s", fmt.Sprintf(format, a...), m.snapshot(), m.keys())
	}
}

func (r *rig) snapshot() (all objects) {
	r.locked(func() { all = maps.Clone(r.bucket.objects) })
	return all
}

func (m *model) step() {
	pick(m, m.actions)()
	m.judge()
	if m.t.Failed() {
		m.t.FailNow()
	}
	m.sleep(time.Duration(m.random.Int64N(int64(pick(m, []time.Duration{time.Millisecond, 50 * time.Millisecond, time.Second, 4 * time.Second})))))
	for m.deliver(5 * time.Minute) {
	}
}

func isWithin(p, dir string) bool { return dir == "" || p == dir || strings.HasPrefix(p, dir+"/") }

// paths returns those at and below dir that have one of some kinds, or any, in order. The root is not among them.
func (m *model) paths(dir string, kinds ...uint32) (all []string) {
	for p, n := range m.names {
		if p != "" && isWithin(p, dir) && (len(kinds) == 0 || slices.Contains(kinds, n.kind)) {
			all = append(all, p)
		}
	}
	slices.Sort(all)
	return all
}

func (n *node) isDir() bool { return n != nil && n.kind == syscall.S_IFDIR }

func (n *node) describe(p string) string {
	switch {
	case n == nil:
		return "nothing"
	case n.isDir():
		return p + "/"
	case n.kind == syscall.S_IFLNK:
		return p + " -> " + n.data
	default:
		return fmt.Sprintf("%s of %d", p, len(n.data))
	}
}

func describe(f *namespace.File) string {
	switch p := strings.TrimPrefix(f.Path, "/"); {
	case f.Info.Type == 0:
		return "nothing"
	case f.Info.Type == ufs.Dir:
		return p + "/"
	case f.Info.Attr != nil && f.Info.Attr.Link != "":
		return p + " -> " + f.Info.Attr.Link
	default:
		return fmt.Sprintf("%s of %d", p, f.Info.Size)
	}
}

// checkPath compares a lookup, and the bytes that it leads to.
func (m *model) checkPath(p string) {
	f, err := m.stat(p, m.chance(0.1))
	n := m.names[p]
	m.logf("stat %q: %s", p, describe(&f))
	m.require(err == nil || errors.Is(err, errs.NotFound), "stat %q: %v", p, err)
	m.require(m.blind || describe(&f) == n.describe(p), "stat %q gives %s, want %s", p, describe(&f), n.describe(p))
	if !m.blind && n != nil && n.mode != 0 {
		m.require(f.Info.Attr != nil && f.Info.Attr.Mode == n.mode, "%q has %+v, want the mode %o", p, f.Info.Attr, n.mode)
	}
	if f.Info.Type != ufs.File || f.Info.Attr != nil && f.Info.Attr.Link != "" {
		return
	}
	data, err := m.readFile(&f.Info)
	want, known := m.bytesOfTag(f.Info.Tag)
	switch {
	case !m.blind:
		m.require(err == nil && data == n.data, "%q reads %q, %v, want %q", p, data, err, n.data)
	case known && err != nil:
		m.require(m.wasDestroyed(want), "%q with %q cannot be read: %v", p, want, err)
	case known:
		m.require(data == want, "the version %s of %q reads %q, want %q", f.Info.Tag, p, data, want)
	}
}

// checkList compares a random kind of list of a directory.
func (m *model) checkList(dir string) {
	kind, part := m.random.IntN(3), namespace.Part{}
	if kind > 0 {
		part = namespace.Part{Prefix: pick(m, []string{"", "", "a", "a."}), Want: m.random.IntN(3), Markers: m.chance(0.3)}
		if m.chance(0.5) {
			part.After = "/" + m.somePath() + pick(m, []string{"", "/"})
		}
	}
	files, err := m.list(func(l *leader) iter.Seq2[namespace.File, error] {
		return []iter.Seq2[namespace.File, error]{
			l.Namespace.Children(l.ctx, "/"+dir, nil), l.Namespace.Ordered(l.ctx, "/"+dir, part, nil), l.Namespace.Files(l.ctx, "/"+dir, part, nil),
		}[kind]
	})
	var got []string
	for _, f := range files {
		if !f.Info.Marker {
			got = append(got, describe(&f))
		} else {
			m.require(m.blind || m.names[f.Path[1:]].isDir(), "list %d of %q with %+v has a marker for %s", kind, dir, part, f.Path)
		}
	}
	if m.logf("list %d of %q with %+v: %q, %v", kind, dir, part, got, err); m.blind {
		return
	}
	want := m.listing(dir, ufs.ListOptions{Recursive: kind == 2, Prefix: part.Prefix, After: strings.TrimPrefix(part.After, "/")})
	if kind == 0 {
		slices.Sort(got)
		slices.Sort(want)
	}
	m.require(err == nil && slices.Equal(got, want), "list %d of %q with %+v gives %q, %v, want %q", kind, dir, part, got, err, want)
}

func (m *model) listing(dir string, opts ufs.ListOptions) (want []string) {
	key := func(p string) string {
		if m.names[p].isDir() {
			return p + "/"
		}
		return p
	}
	all := m.paths(dir)
	slices.SortFunc(all, func(a, b string) int { return cmp.Compare(key(a), key(b)) })
	for _, p := range all {
		if parent, _ := ufs.Split(p); opts.Has(dir, key(p)) && (opts.Recursive && !m.names[p].isDir() || !opts.Recursive && parent == dir) {
			want = append(want, m.names[p].describe(p))
		}
	}
	return want
}

func (m *model) checkAll() {
	for _, p := range slices.Sorted(maps.Keys(m.changed)) {
		m.checkPath(p)
	}
	for _, dir := range append(m.paths("", syscall.S_IFDIR), "") {
		m.checkList(dir)
	}
	m.checkTables()
}

// checkTables has the tree verify itself, and counts what its volume says.
func (m *model) checkTables() {
	m.applying.Lock()
	defer m.applying.Unlock()
	_, err := tree.NewPager(m.store.Trees, func() error { return nil }).Verify(nil, func(p tree.Problem) { m.t.Errorf("the tree: %s", p.Text) })
	must.OK(m.t, err)
	m.read(func(t *tree.Tx) {
		var got, want [4]int64
		for k := range t.Pending(volume, "", "") {
			want[0], want[1] = want[0]+1, want[1]+t.InodeOf(k).GetSize()
		}
		want[2], want[3] = int64(len(slices.Collect(t.RefusedBelow(volume, "")))), int64(len(slices.Collect(t.Conflicts(volume, ""))))
		v := t.Volume(volume)
		if got = [4]int64{v.GetPendingKeys(), v.GetPendingBytes(), v.GetRefusedKeys(), v.GetConflicts()}; got != want {
			m.t.Errorf("the volume counts %v pending keys, bytes, refusals and conflicts, and has %v", got, want)
		}
	})
}

// checkStored wants a bucket to have a name as the model has it.
func (m *model) checkStored(all objects, p, why string) {
	n := m.names[p]
	o, isFile := all[p]
	if n.isDir() {
		o = all[p+"/"]
	}
	m.require(all.isDir(p) == n.isDir() && isFile == (n != nil && !n.isDir()), "%s: at %q the bucket should have %s", why, p, n.describe(p))
	if n != nil {
		keepsMode := n.mode != 0 && n.mode != n.staleMode && (m.bucket.fileSystem || !n.isDir())
		m.require(o.data == n.data && (!keepsMode || o.mode == n.mode), "%s: the bucket has %+v at %q, want %+v", why, o, p, n)
	}
}

// checkFlushed follows a flush of dir that began at a time, and has not failed.
func (m *model) checkFlushed(dir string, began time.Time) {
	all := m.snapshot()
	for p, changed := range m.changed {
		if isWithin(p, dir) && !changed.After(began) && !m.isDisturbed(p) {
			m.checkStored(all, p, "after a flush")
		}
	}
	for key := range all {
		p := strings.TrimSuffix(key, "/")
		m.require(m.kinds[p] != 0, "the bucket has %q, which never was", key)
	}
	if dir == "" {
		m.checkArrived(began, m.arrived(), "a flush")
	}
}

// checkArrived wants the files that were closed before a time to have been in the bucket in that version
// or a later one, under any name.
func (m *model) checkArrived(before time.Time, arrived []string, why string) {
	for _, p := range m.paths("", syscall.S_IFREG) {
		history := m.names[p].history
		for i, v := range history {
			if !v.closed.IsZero() && v.closed.Before(before) && !m.names[p].wasMarker {
				ok := slices.ContainsFunc(history[i:], func(v version) bool { return v.data == "" || slices.Contains(arrived, v.data) })
				m.require(ok, "%s has overtaken %q, which is at %q now", why, v.data, p)
			}
		}
	}
}

// judge checks what the witness has seen, now that the model knows the outcome of the last call.
func (m *model) judge() {
	markers, deletes := m.takeEvents()
	if m.checkLosses(); m.blind {
		return
	}
	for _, e := range markers {
		at := cmp.Or(e.pinned, m.changed[e.key])
		if m.names[e.key] == nil || !at.Before(e.at) {
			continue
		}
		dir, _ := ufs.Split(e.key) // only there a refusal holds it back
		if e.refusedAt.Before(at) {
			dir = ""
			m.checkArrived(at, e.arrived, fmt.Sprintf("at %v the marker %q", e.at.Sub(m.began), e.key))
		}
		for _, p := range m.paths(dir, syscall.S_IFREG, syscall.S_IFLNK) {
			if changed := m.changed[p]; m.names[p].inode == 0 && m.names[p] != m.names[e.key] && !e.disturbed[p] && (changed.Before(at) || changed.Equal(at) && !isMarker(p)) {
				o, ok := e.objects[p]
				m.require(ok && o.data == m.names[p].data, "at %v the marker %q has overtaken %q", e.at.Sub(m.began), e.key, p)
			}
		}
	}
	for _, e := range deletes {
		for _, p := range m.paths("", syscall.S_IFREG) {
			n := m.names[p]
			heldBack := n.wasMarker || e.refusedAt.After(m.changed[p])
			if e.unconfirmed && heldBack || m.wasInTheWay(e.newest) { // limits in writeback/doc.go
				continue
			}
			if n.data == e.data && !m.repeated[e.data] && n.inode == 0 && !m.wasInTheWay(e.key) && (len(n.history) == 0 || n.history[len(n.history)-1].closed.Before(e.at)) {
				m.require(false, "at %v the delete of %q has left the bucket without %q, which is at %q now", e.at.Sub(m.began), e.key, e.data, p)
			}
		}
	}
}

// wasInTheWay reports whether p or a name above it has been both a file and a directory. The delete of
// the one then comes before the upload of the other.
func (m *model) wasInTheWay(p string) bool {
	for ; p != ""; p, _ = ufs.Split(p) {
		if m.kinds[p] == 3 {
			return true
		}
	}
	return false
}

// settle has all requests arrive, and the checks for them run. It returns what a flush names then.
func (m *model) settle() []*api.PendingKey {
	var f faults
	m.locked(func() {
		f, m.faults, m.bucket.awayUntil = m.faults, faults{}, time.Time{}
		clear(m.bucket.refused)
	})
	defer m.locked(func() { m.faults = f })
	for len(m.writers) > 0 {
		m.closeFile()
	}
	m.sleep(3 * time.Second) // for the requests that are under way
	for more := true; more; {
		more = m.arrive(0) != ""
	}
	checks, all := 1, m.snapshot()
	for key := range all {
		if all.isDir(key) && m.isDisturbed(key) { // the first check finds the file, which hides the directory
			checks = 2
		}
	}
	for range checks {
		m.flush("", 0)
		m.skip(61 * time.Minute)
		m.sleep(30 * time.Second)
	}
	defer m.locked(func() {
		clear(m.disturbed)
		clear(m.undone)
	})
	return m.flush("", 0)
}

// reconcile ends blindness: the cluster must show what the bucket has, and the model takes that over.
func (m *model) reconcile() {
	m.blind = true
	failed := m.settle()
	m.checkLosses()
	m.checkConflicts(failed)
	m.discardFailed(failed)
	m.locked(func() {
		maps.DeleteFunc(m.bucket.objects, func(key string, o object) bool {
			gone := strings.HasPrefix(key, ufs.ConflictsDir) || m.bucket.objects.isDir(key)
			m.destroyed[o.data] = m.destroyed[o.data] || gone
			return gone
		})
	})
	failed = m.settle()
	for _, k := range failed { // that removal may have taken the bytes of a hard link
		m.require(m.wasDestroyedAt(string(k.GetPath()[1:])) || isHeld(k), "a flush names %v", k)
	}
	m.discardFailed(failed)
	m.takeOver()
	for _, p := range slices.Backward(m.paths("")) {
		if strings.Contains(p, "nowhere") || strings.Contains(p, "elsewhere") { // a blind write through a link has made its target
			m.remove(p)
		}
	}
	m.judge()
	m.blind, m.wasBlind = false, true
	m.checkAll()
	for _, p := range slices.Backward(m.paths(ufs.ConflictsDir)) { // what the uploader has taken for the work of a late delete
		m.remove(p)
	}
}

// discardFailed gives up what a flush has named, until one succeeds.
func (m *model) discardFailed(failed []*api.PendingKey) {
	for i := 0; len(failed) > 0; i++ {
		m.require(i < 10, "a flush still fails after discards: %v", failed)
		if len(m.discard("", false)) == 0 {
			m.discardDependents()
		}
		failed = m.flush("", 0)
	}
}

// discardDependents gives up the renames and links that still need the object of a refused key, and so keep that
// from being discarded.
func (m *model) discardDependents() {
	var paths []string
	m.read(func(t *tree.Tx) {
		for k := range t.RefusedBelow(volume, "") {
			if n := t.Reader(k); n.Exists() {
				paths = slices.AppendSeq(paths, t.Paths(n))
			}
		}
	})
	for _, p := range paths {
		m.discard(p, true)
	}
}

// wasDestroyedAt reports whether somebody else has removed an object with the bytes of a file of the tree.
func (m *model) wasDestroyedAt(p string) bool {
	data, known := m.bytesOfTag(m.files()[p].Tag())
	return known && m.wasDestroyed(data) || strings.HasPrefix(p, ufs.ConflictsDir)
}

// isHeld reports whether a change is said to wait for another one that was refused.
func isHeld(k *api.PendingKey) bool {
	return strings.HasSuffix(string(k.GetReason()), ", which was refused")
}

// isLastUpload reports whether an object is the one that was last uploaded to a path.
func (m *model) isLastUpload(p string, o object) (is bool) {
	m.read(func(t *tree.Tx) { is = o.tag != "" && o.tag == string(t.Key(volume, p).GetTag()) })
	return is
}

// checkConflicts wants each of our versions to be in the bucket and reported, if it has not kept its path.
// A later write through a hard link replaces that object, and so waits for a refused file like any replacement.
func (m *model) checkConflicts(failed []*api.PendingKey) {
	all, reported, held := m.snapshot(), map[string]bool{}, map[string]bool{}
	for _, k := range failed {
		reported[strings.TrimPrefix(string(k.GetSavedAs()), "/")] = true
		held[string(k.GetPath()[1:])] = isHeld(k)
		m.require(k.GetState() != api.PendingKey_STATE_REFUSED || isHeld(k) || strings.Contains(string(k.GetReason()), "its bytes were in another object"), "a flush names %v", k)
	}
	for p, f := range m.files() {
		want, known := m.bytesOfTag(f.Tag())
		if strings.HasPrefix(p, ufs.ConflictsDir) {
			m.require(reported[p], "the conflict %q is not among %v", p, failed)
			m.require(!known || all[p].data == want || m.wasDestroyed(want) || held[p] && m.isLastUpload(p, all[p]), "the bucket lacks %q at %q", want, p)
		}
		m.checkPath(p)
	}
}

// takeOver makes the model what the bucket has. The cluster says which names are links.
func (m *model) takeOver() {
	for _, k := range m.records() {
		_, _ = m.stat(k.Path(), true) // it drops what the bucket lacks
	}
	for _, p := range m.paths("") {
		m.put(p, nil)
	}
	all, linked, byData := m.snapshot(), map[uint64]*node{}, map[string]*node{}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		for dir, _ := ufs.Split(key); dir != ""; dir, _ = ufs.Split(dir) {
			m.put(dir, &node{kind: syscall.S_IFDIR})
			if all[dir+"/"].mode == 0 {
				m.read(func(t *tree.Tx) { m.names[dir].staleMode = t.At(volume, dir).GetMode() & 0o777 })
			}
		}
		if strings.HasSuffix(key, "/") {
			continue
		}
		n := &node{kind: syscall.S_IFREG, data: all[key].data}
		f, _ := m.stat(key, true)
		if a := f.Info.Attr; a != nil && a.Link != "" {
			n.kind = syscall.S_IFLNK
		}
		if a := f.Info.Attr; a != nil && a.Inode != nil {
			n = cmp.Or(linked[a.Inode.Number], n)
			linked[a.Inode.Number] = n
		}
		if other := byData[n.data]; other != nil && other != n { // a discarded rename leaves both names
			m.repeated[n.data] = true
		}
		byData[n.data] = n
		m.put(key, n)
	}
}

// finish wants the bucket to equal the model, and in the end nothing to be left in the tree.
func (m *model) finish() {
	if m.blind {
		m.reconcile()
	}
	m.require(len(m.settle()) == 0, "a flush fails")
	m.judge()
	m.checkFlushed("", time.Now())
	m.checkAll()
	m.locked(func() { m.faults = faults{} })
	if m.chance(0.5) {
		m.writeThrough()
	} else {
		m.age()
	}
	m.sleep(10 * time.Second)
	m.checkTables()
	m.read(func(t *tree.Tx) {
		if live := t.Segment(m.segment).GetLive(); live != 0 {
			m.t.Errorf("%d bytes are left in segments", live)
		}
	})
}

// age lets all timers run out. Only what has attributes of its own stays.
func (m *model) age() {
	depth := 0
	for _, k := range m.records() {
		depth = max(depth, strings.Count(k.Name, "/"))
	}
	for range max(8, depth+5) { // a directory leaves after what was in it
		m.skip(25 * time.Hour)
		m.sleep(8 * time.Second)
	}
	m.checkAll()
	m.checkFlushed("", time.Now())
	var left []string
	m.read(func(t *tree.Tx) {
		for k := range t.Keys(volume, "", "") {
			if n := t.InodeOf(k); !n.Exists() || n.GetPlain() && n.GetLinks() == 1 && !t.HasChildren(n) {
				left = append(left, k.Name)
			}
		}
	})
	m.require(len(left) == 0, "the records %q are left", left)
}

// writeThrough ends write-back under a writer.
func (m *model) writeThrough() {
	m.logf("write=through")
	must.OK(m.t, m.setThrough(false))
	m.blind = true
	for i, linked := m.random.IntN(20), false; i > 0 && m.mount().Back != nil; i-- {
		pick(m, []action{m.putFile, m.rename, m.link, m.unlink, m.overwrite, m.chmod})()
		files := m.files()
		for _, k := range m.records() {
			m.require(!k.IsPending() || k.IsDir() || linked || files[k.Name].GetLinks() > 1, "a change has not waited for the upload of %q", k.Name)
			linked = linked || k.IsPending()
		}
		m.checkLosses()
		m.sleep(time.Duration(m.random.Int64N(int64(4 * time.Second))))
	}
	m.sleep(40 * time.Second)
	m.checkLosses()
	m.require(m.mount().Back == nil, "the tree stays")
}
