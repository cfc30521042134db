package tree

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
)

// maxUnnamed bounds the records that wait to be looked for among the removals.
const maxUnnamed = 1 << 16

// Problem is a place at which the tables contradict each other.
type Problem struct {
	Inode Inode // that it is about, if any
	Text  string
}

// Verified is what Verify has seen.
type Verified struct {
	Inodes   int64    // that have a name
	Segments []uint64 // ascending
	// Totals says that what the volumes count towards their quotas was compared too. That needs
	// all tables, and that no file changes meanwhile.
	Totals bool
}

// verifier compares rows with those that they name within one page. A sum may take many pages, so
// one that is wrong counts only if the record that states it has not changed meanwhile.
type verifier struct {
	*Pager

	report  func(Problem)
	used    map[uint64]bool // segments
	totals  map[uint64]*api.TreeVolume
	unnamed map[string]bool // prefixes of rows that only a removal or a draft justifies
	// uses adds a term for each user of a shared content, and subtracts those that the contents count.
	uses     uint64
	verified Verified
}

// Verify compares the tables with each other while they change: the records of what Inodes yields
// for tops and of its segments, or for nil all records. It calls report during a page.
func (p *Pager) Verify(tops []uint64, report func(Problem)) (Verified, error) {
	v := &verifier{Pager: p, report: report, used: map[uint64]bool{}, totals: map[uint64]*api.TreeVolume{}, unnamed: map[string]bool{}}
	counter := p.Tx().Counter()
	for id := range p.Inodes(tops) {
		v.inode(id)
	}
	if tops == nil {
		v.sharing()
		v.volumes(counter)
		v.leftovers()
		v.keys()
		v.provisional()
		for id := range p.owners(segments) {
			v.used[id] = true
		}
	}
	v.findRemovals()
	v.verified.Segments = slices.Sorted(maps.Keys(v.used))
	for _, id := range v.verified.Segments {
		v.segment(id)
		p.spend()
	}
	return v.verified, p.Pause()
}

func (v *verifier) problem(n Inode, format string, a ...any) {
	if n.Exists() {
		format, a = "inode %d "+format, append([]any{n.ID}, a...)
	}
	if v.err == nil {
		v.report(Problem{n, fmt.Sprintf(format, a...)})
	}
}

// record is load, and reports a value that is damaged.
func record[M any, P message[M]](v *verifier, key string) P {
	value, m := v.Tx().get(key), P(new(M))
	if value == nil {
		return nil
	}
	if proto.Unmarshal(value, m) != nil {
		v.problem(Inode{}, "the record %d of table %c cannot be decoded", number(key[1:]), key[0])
		return nil
	}
	return m
}

// peek returns an inode that another record names; the zero value if there is none.
func (v *verifier) peek(id uint64) Inode {
	n, _ := v.Tx().Inode(id)
	return n
}

func (v *verifier) unchanged(n Inode) bool { return proto.Equal(v.peek(n.ID).TreeInode, n.TreeInode) }

func (v *verifier) inode(id uint64) {
	n := Inode{id, record[api.TreeInode](v, key(inodes, id))}
	if !n.Exists() {
		return
	}
	if max(id, n.GetVersion()) > v.Tx().Counter() {
		v.problem(n, "has a number that was not given out yet")
	}
	if n.GetProvisional() && v.Tx().get(key(provisional, id)) == nil {
		v.problem(n, "is provisional, and is not listed so")
	}
	v.content(n)
	v.xattrs(n)
	if n.GetLinks() == 0 {
		v.needsRemoval(key(inodes, id))
		return
	}
	if v.totals[n.GetVolume()] == nil {
		v.totals[n.GetVolume()] = &api.TreeVolume{}
	}
	v.totals[n.GetVolume()].Inodes++
	v.totals[n.GetVolume()].Bytes += v.Tx().charge(n)
	v.verified.Inodes++
	if v.names(n); n.IsDir() {
		v.entries(n)
	} else {
		v.extents(n)
	}
}

func (v *verifier) content(n Inode) {
	if n.GetContent() == 0 {
		return
	}
	c := record[api.TreeContent](v, key(contents, n.GetContent()))
	if c.GetUsers() > 0 {
		v.uses += term(n.GetContent())
	}
	if c.GetInode() != n.ID && c.GetUsers() == 0 || c.GetVolume() != n.GetVolume() || c.GetVersion() != n.GetVersion() || c.GetSince() != n.GetSince() {
		v.problem(n, "has the content %d, which is missing or of another inode or version", n.GetContent())
	}
}

func (v *verifier) xattrs(n Inode) {
	if n.GetXattrBytes() == 0 {
		return
	}
	var sum int
	for name, value := range v.Tx().scan(key(xattrs, n.ID), "") {
		sum += len(name) + len(value)
	}
	if sum != int(n.GetXattrBytes()) {
		v.problem(n, "counts %d bytes of extended attributes, and has %d", n.GetXattrBytes(), sum)
	}
}

func (v *verifier) names(n Inode) {
	t := v.Tx()
	if n.GetSnapshot() != 0 && t.Job(n.GetSnapshot()).HiddenRoot() == n.ID {
		return
	}
	if n.GetParent() == 0 {
		if t.Volume(n.GetVolume()).GetRoot() != n.ID {
			v.problem(n, "has no name, and is no root")
		}
		return
	}
	name := func(dir uint64, name string) {
		if number(v.Tx().get(entryKey(dir, name, n))) != n.ID {
			v.problem(n, "has the name %q in directory %d, which has no such entry for it", name, dir)
		}
		v.hasKey(n, dir, name)
	}
	name(n.GetParent(), string(n.GetName()))
	// Every cycle has a directory whose parent is not older.
	if n.IsDir() && n.GetParent() >= n.ID && !t.rooted(n.ID) {
		v.problem(n, "is a directory that no path leads to")
	}
	if n.GetLinks() == 1 {
		return
	}
	count := uint32(1)
	for rest := range v.rows(key(links, n.ID)) {
		name(splitNumber(rest))
		count++
	}
	if count != n.GetLinks() && v.unchanged(n) {
		v.problem(n, "counts %d links, and has %d", n.GetLinks(), count)
	}
}

func (v *verifier) entries(dir Inode) {
	var subdirs uint32
	for k, value := range v.rows(key(entries, dir.ID)) {
		t, n := v.Tx(), v.peek(number(value))
		name, isDir := strings.CutSuffix(k, "/")
		named := n.GetParent() == dir.ID && string(n.GetName()) == name || t.get(key(links, n.ID, dir.ID)+name) != nil
		switch {
		case n.GetLinks() == 0:
			v.problem(dir, "has the entry %q for inode %d, which is missing or removed", name, number(value))
		case !named || isDir != n.IsDir() || n.GetVolume() != dir.GetVolume():
			v.problem(dir, "has the entry %q for inode %d, which has another name, type or volume", name, n.ID)
		case isDir && t.get(key(entries, dir.ID)+name) != nil:
			v.problem(dir, "has the entry %q twice", name)
		}
		if isDir {
			subdirs++
		}
	}
	if subdirs != dir.GetSubdirs() && v.unchanged(dir) {
		v.problem(dir, "counts %d subdirectories, and has %d", dir.GetSubdirs(), subdirs)
	}
}

func (v *verifier) extents(n Inode) {
	var sum, end int64
	page := v.page
	for rest, value := range v.rows(key(extents, n.GetContent())) {
		span := wire.ToSpan(decode[api.TreeExtent](v.Tx(), value))
		// Compaction may have joined it with the one before, if that was of another page.
		if !span.Valid() || number(rest) != uint64(span.End()) || span.Offset < end && page == v.page {
			v.problem(n, "has an extent that ends at %d and is not valid, or overlaps another", number(rest))
			continue
		}
		switch s := v.Segment(span.Segment); {
		case s.GetVolume() != n.GetVolume():
			v.problem(n, "has an extent at %d in segment %d, which is missing or of another volume", span.Offset, span.Segment)
		case span.Reach() > s.GetLength():
			v.problem(n, "has an extent at %d that ends behind the length of segment %d", span.Offset, span.Segment)
		case v.Tx().get(key(bySegment, span.Segment, n.GetContent())+rest) == nil:
			v.problem(n, "has an extent at %d that the index of segment %d lacks", span.Offset, span.Segment)
		}
		sum, end, page, v.used[span.Segment] = sum+span.End()-max(span.Offset, end), span.End(), v.page, true
	}
	if v.Tx().isReleased(n) {
		sum += n.GetSize()
	}
	if (sum != n.GetBytes() || end > n.GetSize()) && v.unchanged(n) {
		v.problem(n, "counts %d bytes up to %d, and its extents have %d up to %d", n.GetBytes(), n.GetSize(), sum, end)
	}
}

func (v *verifier) segment(id uint64) {
	if record[api.TreeSegment](v, key(segments, id)) == nil {
		return // it was freed, or its extents were reported
	}
	v.holder(id, v.Segment(id))
	v.inline(id, v.Segment(id))
	if _, _, differ := v.countLive(id, true); differ { // a content may have been copied, and another one freed meanwhile
		if counted, sum, differ := v.countLive(id, false); differ {
			v.problem(Inode{}, "segment %d counts %d live bytes, and its extents have %d", id, counted, sum)
		}
	}
}

func (v *verifier) countLive(id uint64, report bool) (counted, sum int64, differ bool) {
	s, page := v.Segment(id), v.page
	for rest := range v.rows(key(bySegment, id)) {
		if e := load[api.TreeExtent](v.Tx(), key(extents)+rest); e.GetSegment() == id {
			sum += lengthOf(v.Tx().counted(number(rest), wire.ToSpan(e)))
		} else if report {
			v.problem(Inode{}, "the index of segment %d names an extent of content %d that does not lie there", id, number(rest))
		}
	}
	return s.GetLive(), sum, sum != s.GetLive() && (page == v.page || s.GetHolder() == 0 && v.Segment(id).GetLive() == s.GetLive())
}

func (v *verifier) inline(id uint64, s *api.TreeSegment) {
	if IsInline(s) != (v.Tx().get(key(inlined, id)) != nil) || IsInline(s) && !wire.IsIntact(s.GetInline()) {
		v.problem(Inode{}, "segment %d has inline bytes that are damaged or not queued, or is queued without any", id)
	}
}

// holder checks what keeps a segment.
func (v *verifier) holder(id uint64, s *api.TreeSegment) {
	t := v.Tx()
	switch session := s.GetHolder(); {
	case session == 0 && (s.GetLive() <= 0 || s.GetOpen()):
		v.problem(Inode{}, "segment %d is empty or open, and no session holds it", id)
	case session != 0 && (t.Session(session) == nil || t.get(key(holds, session, id)) == nil):
		v.problem(Inode{}, "segment %d is held by session %d, which has ended or does not know it", id, session)
	}
	if e := s.GetEncoding(); e != nil && (s.GetHolder() != 0 || e.GetLength() < s.GetLength() || len(e.GetChecksums()) != block.Shards) {
		v.problem(Inode{}, "segment %d is encoded, and is held or longer than its shards", id)
	}
	for _, r := range s.GetReplicas() {
		if r.GetShard() > block.Shards || r.GetLength() > 0 && Encoded(s) != (r.GetShard() != 0) {
			v.problem(Inode{}, "segment %d has a replica on worker %q that does not fit its layout", id, r.GetWorker())
		}
		if t.get(tombstoneKey(r.GetWorker(), r.GetId())) != nil {
			v.problem(Inode{}, "segment %d has a replica on worker %q that has a tombstone", id, r.GetWorker())
		}
	}
}

// term stands for a user of a content in verifier.uses.
func term(content uint64) uint64 { return xxhash.Sum64(encodeNumber(content)) }

// sharing adds the shared contents and the families to the sums of the inodes.
func (v *verifier) sharing() {
	for rest, value := range v.rows(key(contents)) {
		c := decode[api.TreeContent](v.Tx(), value)
		if v.uses -= uint64(c.GetUsers()) * term(number(rest)); v.totals[c.GetVolume()] != nil {
			v.totals[c.GetVolume()].Bytes += c.GetCharged()
		}
	}
	for id := range v.owners(families) {
		for span := range v.Spans(id) {
			if total := v.totals[v.Segment(span.Segment).GetVolume()]; total != nil {
				total.Bytes += lengthOf(v.Tx().counted(id, span))
			}
		}
	}
	for _, value := range v.rows(key(removals)) {
		if load[api.TreeContent](v.Tx(), key(contents, number(value))).GetUsers() > 0 {
			v.uses += term(number(value))
		}
	}
}

// volumes follows the inodes, before which the counter was read. Each change of a total raises that.
func (v *verifier) volumes(counter uint64) {
	t := v.Tx()
	if v.verified.Totals = t.Counter() == counter; v.verified.Totals && v.uses != 0 {
		v.problem(Inode{}, "a shared content counts more or fewer users than it has")
	}
	for _, rest := range t.rests(key(volumes), unlimited) {
		id := number(rest)
		volume, sum := record[api.TreeVolume](v, key(volumes, id)), v.totals[id]
		if root := v.peek(volume.GetRoot()); !root.IsDir() || root.GetVolume() != id || root.GetLinks() == 0 {
			v.problem(Inode{}, "volume %d has no root", id)
		} else if v.verified.Totals && (sum.GetInodes() != volume.GetInodes() || sum.GetBytes() != volume.GetBytes()) {
			v.problem(root, "is the root of a volume that counts %d bytes in %d inodes, and has %d in %d",
				volume.GetBytes(), volume.GetInodes(), sum.GetBytes(), sum.GetInodes())
		}
	}
}

// leftovers finds the rows that no inode or segment leads to.
func (v *verifier) leftovers() {
	for _, table := range []struct {
		letter byte
		text   string
		owned  func(id uint64) bool
	}{
		{entries, "inode %d is no directory, and has entries", func(id uint64) bool { n := v.peek(id); return n.IsDir() && n.GetLinks() > 0 }},
		{links, "inode %d counts no further names, and has some", func(id uint64) bool { n := v.peek(id); return !n.IsDir() && n.GetLinks() > 1 }},
		{xattrs, "inode %d counts no extended attributes, and has some", func(id uint64) bool { return v.peek(id).GetXattrBytes() > 0 }},
		{bySegment, "segment %d is missing, and has an index", func(id uint64) bool { return v.Segment(id) != nil }},
		{inlined, "segment %d is missing, and waits to be moved", func(id uint64) bool { return v.Segment(id) != nil }},
		{truncations, "session %d has ended, and has pending truncations", func(id uint64) bool { return v.Tx().Session(id) != nil }},
		{keptIndex, "content %d is kept for recovery, and is missing", func(id uint64) bool { return v.Tx().get(key(contents, id)) != nil }},
		{locks, "session %d has ended, and has locks", func(id uint64) bool { return v.Tx().Session(id) != nil }},
	} {
		for id := range v.owners(table.letter) {
			if !table.owned(id) {
				v.problem(Inode{}, table.text, id)
			}
		}
	}
	queued := 0
	for _, ids := range v.Tx().InlineSegments() {
		queued += len(ids)
	}
	if counted := v.Tx().CountInline(); counted != queued {
		v.problem(Inode{}, "%d inline segments are counted, and %d are queued", counted, queued)
	}
	for rest := range v.rows(key(holds)) {
		if session, id := splitNumber(rest); v.Segment(number(id)).GetHolder() != session {
			v.problem(Inode{}, "session %d holds segment %d, which is missing or has another holder", session, number(id))
		}
	}
	for id := range v.owners(contents) {
		if c := record[api.TreeContent](v, key(contents, id)); c.GetUsers() == 0 && v.peek(c.GetInode()).GetContent() != id {
			v.needsRemoval(key(contents, id))
		}
	}
	for id := range v.owners(extents) {
		if v.Tx().get(key(contents, id)) == nil {
			v.needsRemoval(key(extents, id))
		}
	}
}

// needsRemoval notes rows that nothing names. Their removal lasts as long as they do.
func (v *verifier) needsRemoval(prefix string) {
	if v.unnamed[prefix] = true; len(v.unnamed) == maxUnnamed {
		v.findRemovals()
	}
}

func (v *verifier) findRemovals() {
	if len(v.unnamed) == 0 {
		return
	}
	for _, value := range v.rows(key(removals)) {
		for _, table := range []byte{inodes, contents, extents} {
			delete(v.unnamed, key(table, number(value)))
		}
	}
	for _, value := range v.rows(key(drafts)) {
		delete(v.unnamed, key(extents, decode[api.TreeDraft](v.Tx(), value).GetContent()))
	}
	for _, prefix := range slices.Sorted(maps.Keys(v.unnamed)) {
		if len(v.Tx().rests(prefix, 1)) > 0 {
			v.problem(Inode{}, "nothing names %d of table %c, and it is not among the removals", number(prefix[1:]), prefix[0])
		}
		v.spend()
	}
	clear(v.unnamed)
}
