package attrindex

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"net/url"
	"strconv"
	"strings"
	"syscall"
	"time"

	"millrace/cachemaster/internal/manifest"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

// Import gives an object the line that its metadata tells, as write-back, s3fs and geesefs store it. It
// returns that line; nil if the object has no attributes.
func (x *Index) Import(ctx context.Context, info ufs.Info) (*manifest.Line, error) {
	l, err := x.FromMetadata(ctx, info)
	if err != nil {
		return nil, err
	}
	if old := x.Get(info.Path); old != nil { // so that the line which its writer saves replaces it
		if l.ChangedNs = old.ChangedNs; l.Link == old.Link {
			l.Origin = old.Origin
		}
	}
	l.Tag = info.Tag
	x.Set(l)
	return x.Get(info.Path), nil
}

// FromMetadata returns the line that Import would enter. It has no type if the object has no attributes.
func (x *Index) FromMetadata(ctx context.Context, info ufs.Info) (*manifest.Line, error) {
	store, release, err := x.open(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	describer, ok := ufs.As[ufs.Describer](store)
	if !ok {
		return nil, errs.Unsupported
	}
	metadata, err := describer.Describe(ctx, ufs.Object{Path: info.Path, Tag: info.Tag, Length: info.Size})
	if err != nil {
		return nil, err
	}
	kind, c := parseMetadata(maps.Collect(metadata.Headers()))
	var target []byte
	if kind == syscall.S_IFLNK && info.Size > 0 && info.Size <= attr.MaxLink {
		if target, err = readObject(ctx, store, info); err != nil {
			return nil, err
		}
	}
	return manifest.NewLine(info.Path, kind, string(target), c), nil
}

// NoteLink gives an object that is marked as a link its line, unless it has one. That need not be saved, since the object
// tells it again.
func (x *Index) NoteLink(info *ufs.Info) {
	old := x.Get(info.Path)
	if old != nil && old.Tag == info.Tag {
		return
	}
	l := manifest.NewLine(info.Path, syscall.S_IFLNK, info.Link, attr.Change{})
	if l.Tag = info.Tag; old != nil {
		l.ChangedNs = old.ChangedNs
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if l.Check() == nil && admit(l) {
		x.lines.apply(l)
	}
}

// parseMetadata returns the S_IFMT bits of what an object stands for; 0 if it has no attributes.
func parseMetadata(headers map[string]string) (kind uint32, c attr.Change) {
	number := func(name string) *uint32 {
		text, base := headers["x-amz-meta-"+name], 10
		if name == "mode" && (strings.HasPrefix(text, "0") || len(text) != 5) { // s3fs writes five decimal digits
			base = 8
		}
		if n, err := strconv.ParseUint(text, base, 32); err == nil {
			return new(uint32(n))
		}
		return nil
	}
	c.Mode, c.UID, c.GID = number("mode"), number("uid"), number("gid")
	if since, err := time.ParseDuration(headers["x-amz-meta-mtime"] + "s"); err == nil {
		c.MTime = new(time.Unix(0, int64(since)))
	}
	if text, err := url.PathUnescape(headers["x-amz-meta-xattr"]); err != nil || json.Unmarshal([]byte(text), &c.Xattrs) != nil {
		c.Xattrs = nil
	}
	if c.IsZero() {
		return 0, c
	} else if c.Mode != nil {
		kind = *c.Mode & syscall.S_IFMT
	}
	return cmp.Or(kind, syscall.S_IFREG), c
}
