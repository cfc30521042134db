package tree

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"millrace/api"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/must"
	"millrace/internal/testmode"
)

func (f *fixture) named(name string) Inode { return f.Lookup(f.root, name) }

func (f *fixture) rangeOp(kind api.TreeRange_Kind, name string, offset, length int64) *api.TreeOp {
	n := f.named(name)
	return opOf(&api.TreeRange{Kind: kind, Inode: n.ID, BaseTag: []byte(n.Tag()), Range: &api.ByteRange{Offset: offset, Length: length}})
}

func (f *fixture) shareOp(source Inode, name string, offset, length int64) *api.TreeOp {
	op := f.rangeOp(api.TreeRange_KIND_SHARE, name, offset, length)
	op.GetRange().Source, op.GetRange().SourceTag = source.ID, []byte(source.Tag())
	return op
}

func withQuota(bytes int64, op *api.TreeOp) *api.TreeOp {
	op.QuotaBytes = bytes
	return op
}

// sparseFile is the model of one. A byte that is 0 lies in a hole.
type sparseFile struct {
	bytes    [64]byte
	reserved [64]bool
	size     int64
}

func (m *sparseFile) changeAtRandom(f *fixture, rng *rand.Rand, name string) {
	from := rng.Int64N(40)
	to := from + 1 + rng.Int64N(20)
	switch rng.IntN(6) {
	case 0, 1:
		data := strings.Repeat(string('a'+rng.Int32N(26)), int(to-from))
		f.ok(f.write(name, from, data))
		copy(m.bytes[from:], data)
		m.size = max(m.size, to)
	case 2:
		f.ok(f.rangeOp(api.TreeRange_KIND_RESERVE, name, from, to-from))
		copy(m.reserved[from:], slices.Repeat([]bool{true}, int(to-from)))
	case 3:
		f.ok(f.rangeOp(api.TreeRange_KIND_RELEASE, name, from, to-from))
		clear(m.reserved[from:to])
	case 4:
		f.ok(f.rangeOp(api.TreeRange_KIND_PUNCH, name, from, to-from))
		clear(m.reserved[from:to])
		clear(m.bytes[from:to])
	default:
		m.size = from * rng.Int64N(2)
		f.ok(f.stamped(opOf(&api.TreeCommit{Inode: f.named(name).ID, Cut: new(m.size), Size: m.size})))
		clear(m.reserved[m.size:])
		clear(m.bytes[m.size:])
	}
}

func (m *sparseFile) check(f *fixture, n Inode) {
	var reserved int64
	for i, b := range m.bytes {
		if b == 0 && m.reserved[i] {
			reserved++
		}
	}
	got, err := f.read(n)
	f.require(got == string(m.bytes[:m.size]) && n.GetReserved() == reserved, "%v has %q, %v; want %q with %d reserved", n, got, err, m.bytes[:m.size], reserved)
}

func TestRangesAgainstModel(t *testing.T) {
	t.Parallel()
	f, rng := newFixture(t), rand.New(rand.NewPCG(testmode.Seed(t), 0))
	var files [3]sparseFile
	for i := range files {
		f.ok(opOf(&api.TreeMake{At: at(f.root, strconv.Itoa(i)), Type: syscall.S_IFREG}))
	}
	moves, shared := &api.TreeSegments{}, 0
	for range testmode.Bulk(t, 600, 10000) {
		i, j := rng.IntN(len(files)), rng.IntN(len(files))
		switch m, name, what := &files[i], strconv.Itoa(i), rng.IntN(10); {
		case what == 0: // the files change while a compaction copies them
			f.ok(f.stamped(opOf(moves)))
			f.purge(nil)
			old := f.segment
			f.nextSegment(old)
			moves = f.compaction(old)
		case what < 5 && m.size < files[j].size:
			end := m.size + 1 + rng.Int64N(files[j].size-m.size)
			if Failure(f.apply(f.shareOp(f.named(strconv.Itoa(j)), name, m.size, end-m.size))) == nil {
				copy(m.bytes[m.size:end], files[j].bytes[m.size:])
				m.size, shared = end, shared+1
			}
		default:
			m.changeAtRandom(f, rng, name)
		}
		for i := range files {
			files[i].check(f, f.named(strconv.Itoa(i)))
		}
		f.checkInvariants()
	}
	f.require(shared > 0, "nothing was shared")
}

func TestReservedBytesCanBeWritten(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	n := inodeOf(f.ok(f.write("a", 0, "old")))
	n = inodeOf(f.ok(f.stamped(opOf(&api.TreeWriterStep{Kind: api.TreeWriterStep_KIND_TRUNCATE, Inode: n.ID}))))
	f.refused(errs.NoSpace, withQuota(8, f.rangeOp(api.TreeRange_KIND_RESERVE, "a", 0, 9)))
	f.ok(withQuota(8, f.rangeOp(api.TreeRange_KIND_RESERVE, "a", 0, 8)))
	f.ok(withQuota(8, f.write("a", 0, "n", func(c *api.TreeCommit) { c.Truncation = n.GetTruncations()[0] })))
	f.refused(errs.NoSpace, withQuota(8, f.write("b", 0, "x")))
	f.ok(withQuota(8, f.write("a", 1, "ew data")))
	f.checkInvariants()
}

func TestOverwrittenVersionIsNotShared(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	old := inodeOf(f.ok(f.write("a", 0, "data")))
	f.ok(f.rangeOp(api.TreeRange_KIND_PUNCH, "a", 1, 1))
	f.ok(opOf(&api.TreeMake{At: at(f.root, "b"), Type: syscall.S_IFREG}))
	f.refused(errs.Unsupported, f.shareOp(old, "b", 0, 4))
	f.refused(errs.Invalid, f.rangeOp(api.TreeRange_KIND_PUNCH, "a", 1, block.MaxWritten))
}

func TestSourceOwnsItsBytesWhenTheCopyIsFreed(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	source := inodeOf(f.ok(f.write("a", 0, "data")))
	f.ok(opOf(&api.TreeMake{At: at(f.root, "b"), Type: syscall.S_IFREG}))
	f.ok(withQuota(4, f.shareOp(source, "b", 0, 4)))
	f.refused(errs.NoSpace, withQuota(4, f.write("a", 0, "next", replacing)))
	f.ok(opOf(&api.TreeUnlink{At: at(f.root, "b")}))
	f.purge(nil)
	f.ok(withQuota(4, f.write("a", 0, "next", replacing)))
	f.checkInvariants()
}

func TestManyExtentsGoInSteps(t *testing.T) {
	t.Parallel()
	f, c := newFixture(t), &api.TreeCommit{Size: 2 * (maxRangeExtents + 1)}
	for c.At = at(f.root, "a"); len(c.GetExtents()) <= maxRangeExtents; {
		c.Extents = append(c.Extents, f.extent(2*int64(len(c.GetExtents())), "x"))
	}
	source := inodeOf(f.ok(f.stamped(opOf(c))))
	off, more := f.NextHole(source.GetContent(), 0)
	hole, _ := f.NextHole(source.GetContent(), off)
	f.require(more && hole == 3*holeUnit, "the search has paused at %d (%v), and found %d", off, more, hole)
	f.ok(opOf(&api.TreeMake{At: at(f.root, "b"), Type: syscall.S_IFREG}))
	got, err := f.read(inodeOf(f.ok(f.shareOp(source, "b", 0, source.GetSize()))))
	must.OK(t, err)
	f.require(got == strings.Repeat("x\x00", maxRangeExtents), "the first step has shared %d bytes", len(got))
}

func TestUnnamedFileIsLinkedOnce(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	id := f.ok(opOf(&api.TreeMake{At: at(f.root, "#"), Unnamed: true})).GetId()
	f.require(f.needInode(f.root).GetMtimeNs() < f.now, "its directory has got a new time")
	f.refused(errs.NoSpace, f.stamped(opOf(&api.TreeCommit{Inode: id, Staged: &api.StoredObject{}})))
	f.ok(f.write("", 0, "data", func(c *api.TreeCommit) { c.Inode = id }))
	f.checkInvariants()
	link := &api.TreeLink{Inode: id, At: at(f.root, "a")}
	f.refused(errs.NoSpace, withQuota(3, opOf(link)))
	f.ok(opOf(link))
	f.checkInvariants()
	f.ok(opOf(&api.TreeUnlink{At: link.GetAt()}))
	f.refused(errs.NotFound, opOf(link))
}
