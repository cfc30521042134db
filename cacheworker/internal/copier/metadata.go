package copier

import (
	"cmp"
	"context"
	"maps"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"millrace/api/wire"
	"millrace/internal/attr"
	"millrace/internal/objmeta"
	"millrace/ufs"
)

// In a bucket, a file's attributes are in metadata whose names users and other tools use too. Their
// values are then kept under savedPrefix, and get their names back in a restore.
const (
	metaPrefix  = "x-amz-meta-"
	savedPrefix = metaPrefix + "millrace-user-"
	// maxMetadata is S3's limit on the bytes of names and values, less what attributes and the label take.
	maxMetadata = 2<<10 - 256
)

func attrNames() []string { return []string{"mode", "uid", "gid", "mtime", "xattr"} }

// ownMode matches the mode of a regular file as Millrace writes it. rclone and s3fs write no leading zero.
var ownMode = regexp.MustCompile(`^010[0-7]{4}$`)

// attrIn returns the attributes in an object's metadata. Its mode is nil unless Millrace has written them.
func attrIn(headers map[string]string) (a attr.Change) {
	number := func(text string, base int) *uint32 {
		if n, err := strconv.ParseUint(text, base, 32); err == nil {
			return new(uint32(n))
		}
		return nil
	}
	if mode := headers[metaPrefix+"mode"]; ownMode.MatchString(mode) {
		a.Mode, a.UID, a.GID = number(mode[3:], 8), number(headers[metaPrefix+"uid"], 10), number(headers[metaPrefix+"gid"], 10)
	}
	if since, err := time.ParseDuration(headers[metaPrefix+"mtime"] + "s"); err == nil {
		a.MTime = new(time.Unix(0, 0).Add(since))
	}
	return a
}

// sourceMetadata returns that of the upload which was listed. An earlier one of the same bytes has the
// same ETag, and may have another mode and time.
func (f *file) sourceMetadata(ctx context.Context, checksums bool) (objmeta.Metadata, error) {
	q := objmeta.Query{Modified: f.item.GetModifiedNs() / int64(time.Second), Age: time.Since(f.began), Checksums: checksums}
	return f.s.cfg.Origin.Describe(ctx, f.ticket, q)
}

// hasTime reports whether the source's metadata gives its copy this time. HDFS keeps milliseconds.
func (f *file) hasTime(ctx context.Context, t time.Time) (bool, error) {
	m, err := f.sourceMetadata(ctx, false)
	own := attrIn(maps.Collect(m.Headers()))
	return own.Mode != nil && own.MTime != nil && (t.Equal(*own.MTime) || t.Equal(own.MTime.Truncate(time.Millisecond))), err
}

// draft describes the target by the source's headers, which it takes over. Storage class and
// encryption are the target's business.
func (f *file) draft(headers map[string]string) ufs.Draft {
	maps.DeleteFunc(headers, func(name, _ string) bool {
		return !objmeta.IsProperty(name) || strings.HasPrefix(name, "x-amz-") && !strings.HasPrefix(name, metaPrefix)
	})
	d := ufs.Draft{Path: string(f.target.GetPath()), ID: f.label.draftID(), Attr: wire.ToChange(f.target.GetAttr()), Headers: headers}
	if (f.item.GetObject() || f.item.GetRecorded()) && (d.Attr.Mode != nil || !f.toBucket()) {
		f.restoreMetadata(&d)
	}
	if d.Attr.MTime != nil && (f.from == nil || kindOf(f.from).FileSystem) || d.Attr.Mode != nil {
		if d.Type = syscall.S_IFREG; !kindOf(f.to).FileSystem {
			f.saveMetadata(&d)
		}
	}
	return d
}

// saveMetadata moves metadata out of the way of the attributes. If that does not fit, the manifest
// alone has the attributes.
func (f *file) saveMetadata(d *ufs.Draft) {
	saved := maps.Clone(d.Headers)
	for _, name := range attrNames() {
		if value, ok := saved[metaPrefix+name]; ok {
			if saved[savedPrefix+name] = value; f.toBucket() { // under write-back, readers see it until the upload
				delete(saved, metaPrefix+name)
			}
		}
	}
	size := 0
	for name, value := range saved {
		if strings.HasPrefix(name, metaPrefix) {
			size += len(name) + len(value)
		}
	}
	if size <= maxMetadata {
		d.Headers = saved
	} else if !maps.Equal(saved, d.Headers) {
		d.Type = 0
	}
}

// restoreMetadata takes the attributes that Millrace has written out of the metadata, and undoes saveMetadata.
func (f *file) restoreMetadata(d *ufs.Draft) {
	own, recorded := attrIn(d.Headers), f.item.GetRecorded()
	sameTime := own.MTime != nil && d.Attr.MTime != nil && own.MTime.Equal(*d.Attr.MTime)
	taken := map[string]bool{"mode": own.Mode != nil, "uid": own.UID != nil, "gid": own.GID != nil, "mtime": own.MTime != nil, "xattr": recorded}
	for _, name := range attrNames() {
		if value, ok := d.Headers[savedPrefix+name]; ok {
			d.Headers[metaPrefix+name] = value
			delete(d.Headers, savedPrefix+name)
		} else if taken[name] && (own.Mode != nil || recorded && sameTime) {
			delete(d.Headers, metaPrefix+name)
		}
	}
	switch described := d.Attr.Mode != nil && recorded && sameTime; {
	case own.Mode == nil, described && !f.item.GetNewer():
		return
	case described: // the same bytes were stored again, by a later run or by a migration of the bucket
		own.UID, own.GID, own.ACL = nil, nil, d.Attr.ACL
	default:
		own.ACL = new(attr.ACL) // that of the record is for other bytes
	}
	if d.Attr = narrow(d.Attr, own); !f.target.GetTree() && !f.toBucket() {
		*d.Attr.Mode |= 0o400 // it is read back
	}
}

// narrow returns the attributes of an object that its record, if it has one, may not describe: its
// own, with the permissions that both give. A set-ID bit needs a record of the same owner.
func narrow(record, own attr.Change) attr.Change {
	a, mask := record.Then(own), *cmp.Or(record.Mode, new(uint32(0o777)))
	if record.UID == nil || record.GID == nil || *record.UID != *a.UID || *record.GID != *a.GID {
		mask &= 0o777
	}
	a.Mode = new(*own.Mode & mask)
	return a
}
