package tree

import (
	"cmp"
	"maps"
	"strings"
	"syscall"

	"millrace/api"
	"millrace/api/wire"
	"millrace/block"
	"millrace/internal/errs"
	"millrace/internal/objmeta"
)

func (c *change) commit(op *api.TreeCommit) (Inode, error) {
	n, found, err := c.fileToCommit(op)
	switch {
	case err != nil:
		return n, err
	case op.GetCopyUp():
		return n, c.copyUp(n, op)
	case c.CheckWritable(n) != nil:
		return n, c.CheckWritable(n)
	case op.GetRepeated() && n.GetDraft() == op.GetDraft():
		return n, nil
	case op.GetRepeated() && found != string(op.GetBaseTag()):
		return n, errs.Errorf(errs.Unknown, "the worker was restarted and the file has changed since, so this write may or may not have been made").
			WithHint("check the file")
	case op.GetConditional() && found != string(op.GetBaseTag()):
		return n, errs.Errorf(errs.Stale, "somebody else has changed the file: its version is %q, not %q", found, op.GetBaseTag())
	case n.GetProvisional() && !replacesAll(op):
		return n, errProvisional
	case n.GetUnnamed() != 0 && op.GetStaged() != nil: // only a name keeps that object
		return n, errs.Errorf(errs.NoSpace, "a file without a name must fit on the workers' disks").WithHint("write it under a name")
	case op.GetAside():
		return n, c.putAside(n, op)
	}
	return n, c.commitAdmitted(n, op)
}

// commitAdmitted makes a commit whose conditions hold, unless it needs a copy-up first.
func (c *change) commitAdmitted(n Inode, op *api.TreeCommit) error {
	switch err := c.orderTruncations(n, op); {
	case err != nil:
		return err
	case c.isOrphanedAppend(n, op):
		n.Size, n.Bytes, n.Since, op.Cut = 0, 0, c.nextNumber(), new(int64(0))
		c.saveDropped(n)
	case c.isReleased(n) && !replacesAll(op), op.GetKeepOld() && c.isInObjectAlone(n):
		return c.askForCopyUp(n)
	case n.GetDropped():
		c.saveDropped(n)
	}
	return c.commitTo(n, op)
}

// isOrphanedAppend reports whether a commit only appends to an object that somebody else has replaced or
// removed since the open. The appended bytes are then saved by themselves, as a conflict.
func (c *change) isOrphanedAppend(n Inode, op *api.TreeCommit) bool {
	return n.GetDropped() && c.op.GetWriter() != 0 && c.isReleased(n) && op.AppendFrom != nil && op.Cut == nil &&
		len(op.GetExtents()) > 0 && op.GetExtents()[0].GetOffset() >= op.GetAppendFrom()
}

func replacesAll(op *api.TreeCommit) bool { return op.Cut != nil && op.GetCut() == 0 }

func (c *change) commitTo(n Inode, op *api.TreeCommit) error {
	bytes := c.charge(n) // the volume stops counting these, and counts what the file owns afterwards
	c.result.Prior = n.GetVersion()
	c.noteSynced(op.GetSynced())
	if err := c.checkQuorums(op.GetExtents()); err != nil {
		return err
	}
	c.pinAll(n)
	c.endProvisional(n)
	if op.GetKeepOld() {
		c.keepOld(n, op.GetTruncation())
	}
	if op.GetTruncation() != nil {
		c.endTruncations(n)
	}
	n.mark(op)
	if err := c.write(n, op); err != nil {
		return err
	}
	if op.GetStaged() != nil {
		n.Bytes = n.GetSize()
	}
	n.forgetFilled()
	if err := c.recharge(n, bytes); err != nil {
		return err
	}
	n.MtimeNs, n.Draft, n.ObjectTag, n.Untimed = c.now, op.GetDraft(), nil, c.op.GetWriter() != 0 && replacesAll(op)
	n.Plain = n.GetPlain() && !n.isChangedBy(op.GetAttr(), c.now)
	if err := c.saveWith(n, op.GetAttr()); err != nil {
		return err
	}
	c.noteChanged(n, closedUnless(op.GetOpen()))
	return c.readFromStaged(n, op)
}

// mark notes how a commit that is about to be made writes the file, by which mounts choose how to read it.
func (n Inode) mark(op *api.TreeCommit) {
	n.Edited = n.GetSize() > 0 && !replacesAll(op) && (n.GetEdited() || op.GetEdit() || n.Tag() != string(op.GetBaseTag()))
	n.Unclosed = op.GetUnclosed() && !n.GetEdited()
	n.Log = n.GetUnclosed() && op.GetLog()
}

// fileToCommit returns the file of a commit, which it may have made, and the tag that it found.
func (c *change) fileToCommit(op *api.TreeCommit) (n Inode, found string, err error) {
	if op.GetInode() != 0 {
		n, err = c.inode(op.GetInode())
	} else {
		var at place
		if at, err = c.place(op.GetAt()); err == nil && !at.there.Exists() {
			if op.AppendFrom != nil && len(op.GetBaseTag()) > 0 {
				return n, "", errFreed
			} else if err := c.CheckWritable(at.dir); err != nil {
				return n, "", err
			}
			op.Attr = at.dir.inherited(syscall.S_IFREG, op.GetAttr())
			return c.newInode(at, syscall.S_IFREG), "", nil
		}
		n = at.there
	}
	switch {
	case err != nil:
	case n.IsDir():
		err = errs.IsDir
	case n.Type() != syscall.S_IFREG:
		err = errs.Errorf(errs.Invalid, "it is not a regular file")
	}
	return n, n.TagFor(op.GetBaseTag()), err
}

// write makes the next version of a file.
func (c *change) write(n Inode, op *api.TreeCommit) error {
	var shift int64
	if op.AppendFrom != nil {
		shift = min(n.GetSize(), *cmp.Or(op.Cut, &n.Size)) - op.GetAppendFrom()
	}
	size := op.GetSize() + shift
	if min(op.GetCut(), op.GetSize(), op.GetAppendFrom()) < 0 || max(op.GetSize(), size) > block.MaxWritten {
		return errs.Errorf(errs.Invalid, "a file may have up to %d bytes", int64(block.MaxWritten))
	}
	n.Version = c.nextNumber()
	if op.Cut != nil && op.GetCut() < n.GetSize() {
		n.Since, n.Size = n.GetVersion(), op.GetCut()
	} else if op.GetHole() != nil {
		n.Since = n.GetVersion()
	}
	content := c.contentToWrite(n, op)
	var grown int64 // what the segments have more
	replace := func(e block.Extent, bytes int64) {
		dropped, freed := c.punch(n.GetContent(), e)
		n.Bytes, grown = n.GetBytes()+bytes-dropped, grown+bytes-freed
	}
	if op.Cut != nil {
		c.cutReservations(n, op)
		replace(block.Extent{Offset: n.GetSize(), Length: block.MaxWritten}, 0)
	}
	if op.GetHole() != nil {
		replace(wire.ToExtent(op.GetHole()), 0)
	}
	for _, e := range op.GetExtents() {
		span := wire.ToSpan(e)
		beyond := span.End() > op.GetSize()
		if span.Offset >= op.GetAppendFrom() {
			span.Offset += shift
		}
		if size = max(size, span.End()); !isCommittable(span) || beyond {
			return errs.Errorf(errs.Invalid, "the extent at %d is not valid", e.GetOffset())
		}
		if span.Offset < n.GetSize() {
			n.Since = n.GetVersion()
		}
		n.Reserved -= c.reservedIn(n, span.Extent)
		replace(span.Extent, span.Length)
		if err := c.insert(n.GetContent(), span); err != nil {
			return err
		}
	}
	if n.Size = max(n.GetSize(), size); c.familyOf(n.GetContent()) != 0 {
		c.volume.Bytes += grown
	}
	content.Version, content.Since = n.GetVersion(), n.GetSince()
	n.Etag, content.Parts = op.GetUpload().GetEtag(), op.GetUpload().GetParts()
	c.save(key(contents, n.GetContent()), content)
	return nil
}

func isCommittable(s block.Span) bool {
	return s.Valid() || s.IsSaved() && min(s.Offset, s.Skip) >= 0 && s.End() <= block.MaxWritten
}

// contentToWrite returns the content of a file. It gives the file a new one if the commit replaces
// all bytes, or the old one must not change. That stays for those who have it open.
func (c *change) contentToWrite(n Inode, op *api.TreeCommit) *api.TreeContent {
	old, content := n.GetContent(), &api.TreeContent{Headers: op.GetHeaders()}
	if old == 0 || replacesAll(op) {
		n.Bytes = 0
	} else {
		content = need[api.TreeContent](c.Tx, key(contents, old))
		maps.DeleteFunc(content.GetHeaders(), func(name string, _ []byte) bool { return strings.HasPrefix(name, objmeta.ChecksumPrefix) })
		if content.GetUsers() == 0 && old > c.volume.GetFrozen() && !c.overwritesPinned(n, op) {
			return content
		}
		c.copyContent(n, n.GetVersion())
	}
	if n.Content = n.GetVersion(); old != 0 {
		c.discard(old)
	}
	return &api.TreeContent{Volume: n.GetVolume(), Inode: n.ID, Headers: content.GetHeaders()}
}

// Content returns the content that a tag names, if it still has the bytes of that version.
func (t *Tx) Content(volume uint64, tag string) (*api.TreeContent, error) {
	id, version := ParseTag(tag)
	content := load[api.TreeContent](t, key(contents, id))
	if content.GetVolume() != volume || version < content.GetSince() || version > content.GetVersion() {
		return nil, cmp.Or[error](t.err, errs.Errorf(errs.Stale, "the file was changed or removed"))
	}
	return content, nil
}
