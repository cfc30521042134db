package tree

import (
	"cmp"
	"syscall"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
)

// What fallocate(2), copy_file_range(2) and lseek(2) do with extents. After errs.Unsupported a mount writes the bytes itself.

const (
	// maxRangeExtents bounds those that one operation shares, and that one search passes.
	maxRangeExtents = 4096
	// maxRelatives bounds the copies that share extents, since an overwrite in one looks at all.
	maxRelatives = 256
	// holeUnit is the block in which programs expect to be told of holes.
	holeUnit = 4096
)

var errNotShared error = errs.Errorf(errs.Unsupported, "the two files cannot share this range")

func (c *change) changeRange(op *api.TreeRange) (Inode, error) {
	n, err := c.inode(op.GetInode())
	e := wire.ToExtent(op.GetRange())
	switch err = cmp.Or(err, c.CheckWritable(n)); {
	case err != nil:
		return n, err
	case n.Type() != syscall.S_IFREG || e.IsEmpty() || e.Offset < 0 || e.Offset > block.MaxWritten-e.Length:
		return n, errs.Errorf(errs.Invalid, "%v is no range of a regular file", e)
	case n.GetProvisional():
		return n, errProvisional
	}
	c.result.Prior = n.GetVersion()
	commit := &api.TreeCommit{BaseTag: op.GetBaseTag(), Edit: op.GetEdit(), Attr: op.GetAttr(), Open: true, Unclosed: true}
	switch op.GetKind() {
	case api.TreeRange_KIND_RESERVE:
		return n, c.setReserved(n, e, true)
	case api.TreeRange_KIND_RELEASE:
		return n, c.setReserved(n, e, false)
	case api.TreeRange_KIND_PUNCH:
		return n, c.punchRange(n, e, commit)
	case api.TreeRange_KIND_SHARE:
		return n, c.shareRange(n, op, commit)
	default:
		return n, errs.Errorf(errs.Unsupported, "this master knows no such change of a range")
	}
}

func (c *change) punchRange(n Inode, e block.Extent, commit *api.TreeCommit) error {
	if c.isReleased(n) || n.GetDropped() {
		return errs.Errorf(errs.Unsupported, "the file's bytes are in an object, which has no holes")
	}
	if err := c.setReserved(n, e, false); err != nil || c.holesIn(n.GetContent(), e) == e.Length {
		return err
	}
	commit.Hole = wire.FromExtent(e)
	return c.commitAdmitted(n, commit)
}

// shareRange makes the content of n a relative of the source's.
func (c *change) shareRange(n Inode, op *api.TreeRange, commit *api.TreeCommit) error {
	source, err := c.inode(op.GetSource())
	e := wire.ToExtent(op.GetRange())
	if err != nil || !c.canGive(source, string(op.GetSourceTag()), e) || !c.canTake(n, source, e) || n.Tag() != string(op.GetBaseTag()) {
		return errNotShared
	}
	var spans []block.Span
	commit.Size = e.End()
	for span := range c.Spans(source.GetContent(), e) {
		if len(spans) == maxRangeExtents {
			commit.Size = span.Offset
			break
		}
		spans = append(spans, span.Cut(e))
	}
	if n.GetSize() == 0 { // for a content without a family
		commit.Cut = new(int64(0))
	}
	if err := c.commitAdmitted(n, commit); err != nil {
		return err
	}
	c.relate(source.GetContent(), n.GetContent())
	for _, file := range []Inode{source, n} {
		content := c.contentOf(file)
		content.Copied = true
		c.save(key(contents, file.GetContent()), content)
	}
	for _, span := range spans {
		c.putSpan(n.GetContent(), span)
	}
	n.Bytes += lengthOf(spans)
	c.saveInode(n)
	return nil
}

func (c *change) canGive(source Inode, tag string, e block.Extent) bool {
	return !c.volume.GetWriteBack() && source.GetLinks() > 0 && e.End() <= source.GetSize() && c.HasExtentsOf(source, tag)
}

// canTake wants a content that has never lost an extent: a compaction that is under way would take the new ones for those.
func (c *change) canTake(n, source Inode, e block.Extent) bool {
	switch family := c.familyOf(n.GetContent()); {
	case len(n.GetTruncations()) > 0, len(n.GetReservations()) > 0, e.Offset < n.GetSize():
		return false
	case n.GetSize() == 0:
		return len(c.relatives(source.GetContent())) < maxRelatives
	default:
		return family != 0 && family == c.familyOf(source.GetContent()) && n.GetSince() <= n.GetContent()
	}
}

// HasExtentsOf reports whether a version of n is in segments, and has at most been appended to.
func (t *Tx) HasExtentsOf(n Inode, tag string) bool {
	id, _ := ParseTag(tag)
	content, err := t.Content(n.GetVolume(), tag)
	return err == nil && id == n.GetContent() && !content.GetReleased()
}

// NextData returns the first offset from off on whose block has data; block.MaxWritten if there is none.
func (t *Tx) NextData(content uint64, off int64) int64 {
	for span := range t.Spans(content, block.Extent{Offset: blockStart(off), Length: block.MaxWritten}) {
		return max(off, blockStart(span.Offset))
	}
	return block.MaxWritten
}

// NextHole returns the first offset from off on whose block has no data. With more, the search is to go on from there.
func (t *Tx) NextHole(content uint64, off int64) (_ int64, more bool) {
	at, passed := blockStart(off), 0
	for span := range t.Spans(content, block.Extent{Offset: at, Length: block.MaxWritten}) {
		if more = passed == maxRangeExtents; more || blockStart(span.Offset) > at {
			break
		}
		at, passed = blockStart(span.End()+holeUnit-1), passed+1
	}
	return max(off, at), more
}

func blockStart(off int64) int64 { return off - off%holeUnit }
