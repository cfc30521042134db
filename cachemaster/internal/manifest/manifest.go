// Package manifest owns the file format in which Millrace keeps what an object store does not: types,
// modes, owners, times and links. Copies have a manifest, and so has a bucket under write-back, as its
// attribute index. FORMAT.md describes it.
//
// Invariant: Scan yields only valid lines, in the order of their paths, of which none leads out of the root.
package manifest

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"
	"time"

	"millrace/cachemaster/fsm"
	"millrace/internal/attr"
	"millrace/internal/errs"
	"millrace/ufs"
)

const (
	format  = 1
	maxLine = 1 << 20 // more than a path, a link and all extended attributes take
)

// Head is the first line.
type Head struct {
	Format int     `json:"millrace_manifest"`
	Stored *Traits `json:"stored,omitempty"` // nil in an index, and in the copies of earlier releases
}

// Traits says what the under-store that a copy was written to has itself.
type Traits struct {
	Modes bool `json:"modes"`
	Links bool `json:"links"`
}

// Line describes one name. The path of a directory ends in a slash, except for the root's, which is empty.
type Line struct {
	Path   fsm.Path            `json:"path"`
	Type   string              `json:"type"`
	Size   int64               `json:"size,omitempty"`
	Mode   *uint32             `json:"mode,omitempty"`
	UID    *uint32             `json:"uid,omitempty"`
	GID    *uint32             `json:"gid,omitempty"`
	MTime  *int64              `json:"mtime_ns,omitempty"`
	Link   fsm.Path            `json:"link,omitempty"`
	Device uint32              `json:"device,omitempty"`
	Group  string              `json:"inode,omitempty"`
	Xattrs map[fsm.Path][]byte `json:"xattrs,omitempty"`

	// These count only beside a mode.
	ACL        attr.ACL `json:"acl,omitempty"`
	DefaultACL attr.ACL `json:"default_acl,omitempty"`

	// These are of a link.
	Origin   fsm.Path `json:"origin,omitempty"`   // an attr.Origin; unknown if it is empty
	Withheld bool     `json:"withheld,omitempty"` // the copy lacks it on purpose

	// These are of an index.
	Tag       string `json:"etag,omitempty"`       // of the object that it holds for
	ChangedNs int64  `json:"changed_ns,omitempty"` // of two lines for a path, the later one wins
	Copied    bool   `json:"copied,omitempty"`     // a copy job has entered it: it has permissions alone, and holds for every version
}

var typeNames = map[uint32]string{ //nolint:gochecknoglobals // a constant table
	syscall.S_IFREG: "file", syscall.S_IFDIR: "dir", syscall.S_IFLNK: "symlink",
	syscall.S_IFIFO: "fifo", syscall.S_IFSOCK: "socket", syscall.S_IFCHR: "char", syscall.S_IFBLK: "block",
}

// NewLine returns the line of a path. kind is the S_IFMT bits of a mode.
func NewLine(path string, kind uint32, link string, c attr.Change) *Line {
	l := &Line{Path: fsm.Path(path), Type: typeNames[kind], Mode: c.Mode, UID: c.UID, GID: c.GID, Link: fsm.Path(link)}
	l.ACL, l.DefaultACL = attr.OrNone(c.ACL), attr.OrNone(c.DefaultACL)
	if c.MTime != nil {
		l.MTime = new(c.MTime.UnixNano())
	}
	if len(c.Xattrs) > 0 {
		l.Xattrs = make(map[fsm.Path][]byte)
	}
	for name, value := range c.Xattrs {
		l.Xattrs[fsm.Path(name)] = value
	}
	return l
}

// Kind returns the S_IFMT bits of the type; 0 if that is unknown.
func (l *Line) Kind() uint32 {
	for kind, name := range typeNames {
		if name == l.Type {
			return kind
		}
	}
	return 0
}

// Attr returns the attributes. Its Xattrs are not nil.
func (l *Line) Attr() attr.Change {
	c := attr.Change{Mode: l.Mode, UID: l.UID, GID: l.GID, Xattrs: make(map[string][]byte)}
	c = c.WithStoredACLs(l.ACL, l.DefaultACL)
	if l.MTime != nil {
		c.MTime = new(time.Unix(0, *l.MTime))
	}
	for name, value := range l.Xattrs {
		c.Xattrs[string(name)] = append([]byte{}, value...) // nil would remove it
	}
	return c
}

// Restricts reports whether it keeps anybody from reading the file, or what is in the directory.
func (l *Line) Restricts() bool {
	return l.Link == "" && (attr.IsPrivate(l.Mode) || l.Mode != nil && l.Type == typeNames[syscall.S_IFDIR] && *l.Mode&0o111 != 0o111)
}

// IndexTrust returns the trust of a link in an index. All writers of a bucket write that, so none is trusted.
func (l *Line) IndexTrust() attr.Trust {
	if attr.Origin(l.Origin) == attr.InertOrigin {
		return attr.Inert
	}
	return attr.Unverified
}

// Check refuses what could lead out of the root, or that no tree can hold.
func (l *Line) Check() error {
	name, slash := strings.CutSuffix(string(l.Path), "/")
	switch kind := l.Kind(); {
	case l.Path != "" && (name == "" || !ufs.ValidPath(name)) || strings.Contains(name, "\x00"):
		return fmt.Errorf("%.200q is no path in a copy", l.Path)
	case kind == 0 || (kind == syscall.S_IFDIR) != (slash || l.Path == "") || (kind == syscall.S_IFLNK) != (l.Link != ""):
		return fmt.Errorf("%.200q cannot have the type %.20q", l.Path, l.Type)
	}
	a := l.Attr()
	return cmp.Or(ufs.CheckXattrs(a.Xattrs), a.CheckACLs(l.Kind()))
}

// Writer writes lines that come in the order of their paths.
type Writer struct {
	zip  *gzip.Writer
	json *json.Encoder
	// Private says that some line restricts who may read.
	Private bool
}

// NewWriter writes the head. stored may be nil.
func NewWriter(to io.Writer, stored *Traits) (*Writer, error) {
	zip := gzip.NewWriter(to)
	w := &Writer{zip: zip, json: json.NewEncoder(zip)}
	w.json.SetEscapeHTML(false)
	return w, w.json.Encode(Head{format, stored})
}

// Add writes a line.
func (w *Writer) Add(l *Line) error {
	w.Private = w.Private || l.Restricts()
	return w.json.Encode(l)
}

// Close ends the manifest, and not what it is written to.
func (w *Writer) Close() error { return w.zip.Close() }

// Scan sets head, and calls use for each line, until that returns false.
func Scan(from io.Reader, head *Head, use func(*Line) bool) error {
	zip, err := gzip.NewReader(from)
	if err != nil {
		return err
	}
	lines := bufio.NewScanner(zip)
	lines.Buffer(nil, maxLine)
	failure := func(err error) error { // a read that fails cuts a line off
		if lines.Scan(); lines.Err() != nil {
			return lines.Err()
		}
		return err
	}
	if !lines.Scan() || json.Unmarshal(lines.Bytes(), head) != nil || head.Format < 1 {
		return failure(errors.New("its first line is not that of a manifest"))
	} else if head.Format > format {
		return errs.Errorf(errs.Invalid, "it has the format %d of a later release", head.Format).WithHint("upgrade the masters")
	}
	for last := (*Line)(nil); lines.Scan(); {
		l := &Line{}
		if err := json.Unmarshal(lines.Bytes(), l); err != nil {
			return failure(err)
		}
		switch err := l.Check(); {
		case err != nil:
			return errors.New(err.Error())
		case last != nil && l.Path <= last.Path:
			return fmt.Errorf("%.200q is out of order", l.Path)
		case !use(l):
			return nil
		}
		last = l
	}
	return lines.Err()
}
