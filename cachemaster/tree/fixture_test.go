package tree

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/must"
)

const (
	volume = 1
	worker = "w1"
	// stride is small, so that short extents have several records.
	stride = 8
)

// CheckEffects is treetest.CheckEffects, which imports this package.
var CheckEffects func(*Tx, uint64, *api.TreeOp) func(*Tx) error

// fixture is a file with one volume, and a worker that holds a segment of it.
type fixture struct {
	*Tx

	t    *testing.T
	db   *bbolt.DB
	file *bbolt.Tx

	now                            int64
	root, session, stamps, segment uint64
	disk                           map[uint64][]byte // the segments, with zeros for headers

	quorum      uint32 // of new segments
	secondaries []string
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	db, err := bbolt.Open(filepath.Join(t.TempDir(), "db"), 0o600, &bbolt.Options{NoSync: true, NoGrowSync: true})
	must.OK(t, err)
	f := &fixture{t: t, db: db, quorum: 1, disk: map[uint64][]byte{}, now: 100 * int64(requestPeriod)}
	f.begin(new(Overlay))
	t.Cleanup(func() { must.OK(t, cmp.Or(f.Err(), f.file.Rollback(), db.Close())) })
	f.AddVolume(volume, f.now, 0, 0)
	f.root = f.Volume(volume).GetRoot()
	f.startWorker()
	return f
}

func (f *fixture) begin(o *Overlay) {
	var err error
	f.file, err = f.db.Begin(false)
	must.OK(f.t, err)
	f.Tx = o.Begin(f.file)
}

// store moves the overlay into the file.
func (f *fixture) store() { f.storeCopy(f.overlay.Copy()) }

func (f *fixture) storeCopy(earlier *Overlay) {
	must.OK(f.t, cmp.Or(f.Err(), f.file.Rollback(), f.db.Update(earlier.Store)))
	f.overlay.Forget(earlier)
	f.begin(f.overlay)
}

func (f *fixture) startWorker() {
	f.session = f.ok(opOf(&api.TreeSession{Worker: worker})).GetId()
	f.nextSegment()
}

// nextSegment seals some segments, and has the worker go on in a new one.
func (f *fixture) nextSegment(seal ...uint64) {
	op := &api.TreeSegments{Allocate: 1, Quorum: f.quorum, Secondaries: []*api.TreeSecondaries{{Workers: f.secondaries}}, Seal: seal}
	f.segment = f.ok(f.stamped(opOf(op))).GetId()
}

// synced says that some workers have all of the worker's segment.
func (f *fixture) synced(workers ...string) []*api.TreeSynced {
	report := &api.TreeSynced{Segment: f.segment, Lengths: map[string]int64{}}
	for _, w := range workers {
		report.Lengths[w] = int64(len(f.disk[f.segment]))
	}
	return []*api.TreeSynced{report}
}

func opOf(change proto.Message) *api.TreeOp {
	op := &api.TreeOp{Volume: volume}
	switch c := change.(type) {
	case *api.TreeMake:
		op.Change = &api.TreeOp_Make{Make: c}
	case *api.TreeLink:
		op.Change = &api.TreeOp_Link{Link: c}
	case *api.TreeUnlink:
		op.Change = &api.TreeOp_Unlink{Unlink: c}
	case *api.TreeRename:
		op.Change = &api.TreeOp_Rename{Rename: c}
	case *api.TreeSetAttr:
		op.Change = &api.TreeOp_SetAttr{SetAttr: c}
	case *api.TreeCommit:
		op.Change = &api.TreeOp_Commit{Commit: c}
	case *api.TreeSession:
		op.Change = &api.TreeOp_OpenSession{OpenSession: c}
	case *api.TreeSegments:
		op.Change = &api.TreeOp_Segments{Segments: c}
	case *api.TreePurge:
		op.Change = &api.TreeOp_Purge{Purge: c}
	case *api.TreeReplicas:
		op.Change = &api.TreeOp_Replicas{Replicas: c}
	case *api.TreeSnapshotStep:
		op.Change = &api.TreeOp_Snapshot{Snapshot: c}
	case *api.TreeEncode:
		op.Change = &api.TreeOp_Encode{Encode: c}
	case *api.TreeWriterStep:
		op.Change = &api.TreeOp_WriterStep{WriterStep: c}
	case *api.TreeDraftStep:
		op.Change = &api.TreeOp_DraftStep{DraftStep: c}
	case *api.TreeRange:
		op.Change = &api.TreeOp_Range{Range: c}
	case *api.TreeBackup:
		op.Change = &api.TreeOp_Backup{Backup: c}
	}
	return op
}

func endOf(session uint64) *api.TreeOp {
	return &api.TreeOp{Change: &api.TreeOp_EndSession{EndSession: session}}
}

func at(dir uint64, name string) *api.TreeName { return &api.TreeName{Dir: dir, Name: []byte(name)} }

// stamped gives op the worker's next stamp. A commit is synced on all replicas, unless it says otherwise.
func (f *fixture) stamped(op *api.TreeOp) *api.TreeOp {
	if c := op.GetCommit(); c != nil && c.Synced == nil {
		c.Synced = f.synced(append([]string{worker}, f.secondaries...)...)
	}
	f.stamps++
	op.Stamp = &api.Stamp{Session: f.session, Number: f.stamps, Floor: f.stamps}
	return op
}

// apply applies op as it would come out of the log.
func (f *fixture) apply(op *api.TreeOp) *api.TreeResult {
	f.t.Helper()
	f.now++
	op.TimeNs = f.now
	entry, err := proto.Marshal(op)
	must.OK(f.t, err)
	check := CheckEffects(f.Tx, volume, op)
	r := f.Apply(decode[api.TreeOp](f.Tx, entry))
	must.OK(f.t, cmp.Or(f.Err(), check(f.Tx)))
	return r
}

func (f *fixture) ok(op *api.TreeOp) *api.TreeResult {
	f.t.Helper()
	r := f.apply(op)
	if Failure(r) != nil || r.GetExpired() {
		f.t.Fatalf("%v: %v", op, r)
	}
	return r
}

// refused wants op to fail, and to change nothing but the record of its outcome.
func (f *fixture) refused(kind errs.Kind, op *api.TreeOp) {
	f.t.Helper()
	before := f.rows()
	if err := Failure(f.apply(op)); err == nil || errs.KindOf(err) != kind {
		f.t.Fatalf("%.300v: %v, want %v", op, err, kind)
	}
	if !maps.Equal(before, f.rows()) {
		f.t.Fatalf("%v was refused, and has changed the tables", op)
	}
}

// rows returns all rows but those that record outcomes.
func (f *fixture) rows() map[string]string {
	all := map[string]string{}
	for k, value := range f.scan("", "") {
		if k[0] != outcomes && k[0] != requests && k[0] != sessions {
			all[k] = string(value)
		}
	}
	return all
}

func (f *fixture) count(table byte) int { return len(f.rests(key(table), unlimited)) }

func (f *fixture) mkdir(dir uint64, name string) uint64 {
	f.t.Helper()
	return f.ok(opOf(&api.TreeMake{At: at(dir, name), Type: syscall.S_IFDIR})).GetId()
}

// extent appends data to the worker's segment.
func (f *fixture) extent(offset int64, data string) *api.TreeExtent {
	n := int64(len(data))
	e := &api.TreeExtent{Offset: offset, Length: n, Segment: f.segment, Position: int64(len(f.disk[f.segment])), Stride: min(n, stride)}
	for record := range slices.Chunk([]byte(data), stride) {
		f.disk[f.segment] = append(append(f.disk[f.segment], make([]byte, block.RecordHeader)...), record...)
	}
	return e
}

// inline adds data to the bytes of a commit.
func inline(c *api.TreeCommit, offset int64, data string) *api.TreeExtent {
	skip := int64(len(c.GetInline().GetData()))
	c.Inline = wire.FromInline(append(c.GetInline().GetData(), data...))
	return &api.TreeExtent{Offset: offset, Length: int64(len(data)), Segment: block.InlineSegment, Skip: skip, Stride: block.MaxInline}
}

// write returns a commit of data to a file in the root.
func (f *fixture) write(name string, offset int64, data string, changes ...func(*api.TreeCommit)) *api.TreeOp {
	c := &api.TreeCommit{At: at(f.root, name), Extents: []*api.TreeExtent{f.extent(offset, data)}, Size: offset + int64(len(data))}
	for _, change := range changes {
		change(c)
	}
	return f.stamped(opOf(c))
}

func replacing(c *api.TreeCommit) { c.Cut = new(int64(0)) }
func appending(c *api.TreeCommit) { c.AppendFrom = new(int64(0)) }

func inodeOf(r *api.TreeResult) Inode { return Inode{r.GetId(), r.GetInode()} }

// read returns the bytes of the version that n has.
func (f *fixture) read(n Inode) (string, error) {
	if _, err := f.Content(volume, n.Tag()); err != nil && n.GetContent() != 0 {
		return "", err
	}
	data, whole := make([]byte, n.GetSize()), block.Extent{Length: n.GetSize()}
	for s := range f.Spans(n.GetContent(), whole) {
		copy(data[s.Offset:], f.bytesOf(s.Cut(whole)))
	}
	return string(data), nil
}

func (f *fixture) bytesOf(s block.Span) []byte {
	if data, ok := wire.InlinePart(f.Segment(s.Segment).GetInline(), s); ok {
		return data
	}
	data := make([]byte, s.Length)
	for i := range s.Length {
		data[i] = f.disk[s.Segment][s.Position+(s.Skip+i)/s.Stride*(block.RecordHeader+s.Stride)+block.RecordHeader+(s.Skip+i)%s.Stride]
	}
	return data
}

// compaction copies what lies in a segment now into the worker's, and returns the moves.
func (f *fixture) compaction(from uint64) *api.TreeSegments {
	op := &api.TreeSegments{}
	for content, s := range f.SpansIn(from, 0, 0) {
		op.Moves = append(op.Moves, &api.TreeMove{
			Content: content, From: from, Was: wire.FromSpan(s), To: f.extent(s.Offset, string(f.bytesOf(s))), Inline: IsInline(f.Segment(from)),
		})
	}
	op.Synced = f.synced(append([]string{worker}, f.secondaries...)...)
	return op
}

// purge purges the removals whose inodes or contents are not kept.
func (f *fixture) purge(keep func(id uint64) bool) {
	f.t.Helper()
	op := &api.TreePurge{}
	for removal, id := range f.Removals(0) {
		if keep == nil || !keep(id) {
			op.Removals = append(op.Removals, removal)
		}
	}
	f.ok(opOf(op))
}

// derived is what follows from the tables that were seen so far about the others.
type derived struct {
	keys         map[string]bool   // of the tables without values of their own
	bytes        map[uint64]int64  // by content or segment
	needed       map[uint64]bool   // inodes and contents that something names
	users        map[uint64]uint32 // inodes and removals, by what they name
	quota, count int64
}

func (f *fixture) require(holds bool, format string, a ...any) {
	f.t.Helper()
	if !holds {
		f.t.Fatalf(format, a...)
	}
}

// checkInvariants compares the tables with each other.
func (f *fixture) checkInvariants() {
	d := &derived{keys: map[string]bool{}, bytes: map[uint64]int64{}, needed: map[uint64]bool{}, users: map[uint64]uint32{}}
	for _, id := range f.Removals(0) {
		d.needed[id] = true
		d.users[id]++
	}
	for _, value := range f.scan(key(drafts), "") {
		d.needed[decode[api.TreeDraft](f.Tx, value).GetContent()] = true
	}
	f.checkExtents(d)
	f.checkSegments(d)
	f.checkInodes(d)
	for id, users := range d.users {
		c := load[api.TreeContent](f.Tx, key(contents, id))
		f.require(users == max(c.GetUsers(), 1), "%d has %d users, and is %v", id, users, c)
		f.require(c.GetUsers() == 0 || f.familyOf(id) != 0 || c.GetCharged() == d.bytes[id], "content %d has %d bytes, and is %v", id, d.bytes[id], c)
		d.quota += c.GetCharged()
	}
	for k := range f.scan("", "") {
		switch id := number(k[1:]); k[0] {
		case bySegment, holds, inlined, entries, xattrs:
			f.require(d.keys[k], "the row %q is left over", k)
			delete(d.keys, k)
		case contents, extents, families:
			f.require(d.needed[id], "nothing names the content %d", id)
		case links:
			f.require(f.needInode(id).GetLinks() > 1, "the further name %q is left over", k)
		case outcomes:
			s := cmp.Or(f.Session(id), f.ExpiredSession(id))
			f.require(s != nil && number(k[1+numberSize:]) >= s.GetFloor(), "the outcome %q is left over", k)
		}
	}
	f.require(len(d.keys) == 0, "rows are missing: %#v", d.keys)
	v := f.Volume(volume)
	f.require(v.GetBytes() == d.quota && v.GetInodes() == d.count, "the volume is %v, and has %d bytes in %d inodes", v, d.quota, d.count)
	must.OK(f.t, f.Err())
}

func (f *fixture) checkExtents(d *derived) {
	ends, seen := map[uint64]int64{}, map[[4]int64]bool{}
	for k, value := range f.scan(key(extents), "") {
		content, s := number(k), wire.ToSpan(decode[api.TreeExtent](f.Tx, value))
		f.require(s.Valid() && s.Offset >= ends[content] && number(k[numberSize:]) == uint64(s.End()), "extent %q is %#v", k, s)
		f.require(f.Segment(s.Segment) != nil, "segment %d is missing", s.Segment)
		f.require(s.Reach() <= f.Segment(s.Segment).GetLength(), "extent %#v lies beyond the length of its segment", s)
		ends[content] = s.End()
		d.bytes[content] += s.Length
		live := s.Length
		if family := f.familyOf(content); family != 0 {
			live = 0
			for at := s.Offset; at < s.End(); at++ {
				b := s.Cut(block.Extent{Offset: at, Length: 1})
				if place := [4]int64{int64(family), at, int64(b.Segment), b.Position + b.Skip}; !seen[place] {
					seen[place], live = true, live+1
				}
			}
			d.quota += live
		}
		d.bytes[s.Segment] += live
		d.keys[key(bySegment, s.Segment, content, uint64(s.End()))] = true
	}
}

func (f *fixture) checkSegments(d *derived) {
	for k := range f.scan(key(segments), "") {
		id, s := number(k), f.Segment(number(k))
		f.require(s.GetLive() == d.bytes[id], "segment %d is %v, and has %d bytes in extents", id, s, d.bytes[id])
		f.require(s.GetLive() > 0 || s.GetHolder() != 0, "nothing needs segment %d", id)
		f.require(Encoded(s) || f.get(tombstoneKey(worker, id)) == nil, "segment %d has a tombstone", id)
		if IsInline(s) {
			d.keys[key(inlined, id)] = true
		}
		if s.GetHolder() != 0 {
			f.require(f.Session(s.GetHolder()) != nil, "the holder of segment %d has ended", id)
			d.keys[key(holds, s.GetHolder(), id)] = true
		}
	}
}

func (f *fixture) checkInodes(d *derived) {
	for k := range f.scan(key(inodes), "") {
		n := f.needInode(number(k))
		f.require(d.needed[n.ID] == (n.GetLinks() == 0), "inode %v: among the removals is %v", n, d.needed[n.ID])
		f.require(n.GetBytes() == d.bytes[n.GetContent()] || f.isReleased(n), "inode %v has %d bytes in extents", n, d.bytes[n.GetContent()])
		if id := n.GetContent(); id != 0 {
			c := need[api.TreeContent](f.Tx, key(contents, id))
			f.require((c.GetUsers() > 0 || c.GetInode() == n.ID) && c.GetVersion() == n.GetVersion(), "inode %v has the content %v", n, c)
			d.needed[id] = true
			d.users[id]++
		}
		var xattrBytes int
		for name, value := range f.Xattrs(n.ID) {
			xattrBytes += len(name) + len(value)
			d.keys[key(xattrs, n.ID)+name] = true
		}
		f.require(int(n.GetXattrBytes()) == xattrBytes, "inode %v has %d bytes of extended attributes", n, xattrBytes)
		if n.GetLinks() > 0 {
			d.quota, d.count = d.quota+f.charge(n), d.count+1
			f.checkNames(d, n)
		}
	}
}

func (f *fixture) checkNames(d *derived, n Inode) {
	paths := slices.Collect(f.Paths(n))
	f.require(len(paths) == int(n.GetLinks()), "inode %v has the paths %q", n, paths)
	top, hidden := f.needInode(f.root), f.Job(n.GetSnapshot())
	if hidden.HiddenRoot() != 0 {
		top = f.needInode(hidden.GetRoot())
	}
	for _, path := range paths {
		if hidden.HiddenRoot() != 0 {
			path = strings.TrimPrefix(strings.TrimPrefix(path, string(hidden.GetTarget())), "/")
		}
		found, err := f.Walk(top, path, false)
		f.require(found.ID == n.ID, "%q of inode %d leads to %d, %v", path, n.ID, found.ID, err)
		if cut := strings.LastIndex(path, "/") + 1; path != "" {
			dir, _ := f.Walk(top, path[:cut], false)
			d.keys[entryKey(dir.ID, path[cut:], n)] = true
		}
	}
}
