package copyjob

import (
	"bufio"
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

// ManifestName is the name of a copy's manifest in its root. docs/copies.md has the format.
const ManifestName = ".millrace-manifest.jsonl.gz"

const (
	manifestFormat = 1
	maxLine        = 1 << 20 // more than a path, a link and all extended attributes take
)

type manifestHead struct {
	Format int           `json:"millrace_manifest"`
	Stored *storedTraits `json:"stored,omitempty"` // nil in those of earlier releases
}

// storedTraits says what the under-store that a copy was written to has itself.
type storedTraits struct {
	Modes bool `json:"modes"`
	Links bool `json:"links"`
}

// line is a record in a manifest.
type line struct {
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
}

var typeNames = map[uint32]string{ //nolint:gochecknoglobals // a constant table
	syscall.S_IFREG: "file", syscall.S_IFDIR: "dir", syscall.S_IFLNK: "symlink",
	syscall.S_IFIFO: "fifo", syscall.S_IFSOCK: "socket", syscall.S_IFCHR: "char", syscall.S_IFBLK: "block",
}

func lineOf(r *record) line {
	l := line{
		Path: fsm.Path(r.key), Type: typeNames[r.kind], Size: r.size, Mode: r.attr.Mode, UID: r.attr.UID, GID: r.attr.GID,
		Link: fsm.Path(r.link), Device: r.device, Group: r.group, Xattrs: make(map[fsm.Path][]byte),
	}
	if t := r.attr.MTime; t != nil {
		l.MTime = new(t.UnixNano())
	}
	for name, value := range r.attr.Xattrs {
		l.Xattrs[fsm.Path(name)] = value
	}
	return l
}

// record refuses what could lead out of the copy, or that no tree can hold.
func (l *line) record() (*record, error) {
	r := &record{
		key: string(l.Path), size: l.Size, link: string(l.Link), device: l.Device, group: l.Group,
		attr: attr.Change{Mode: l.Mode, UID: l.UID, GID: l.GID, Xattrs: make(map[string][]byte)},
	}
	for kind, name := range typeNames {
		if name == l.Type {
			r.kind = kind
		}
	}
	if l.MTime != nil {
		r.attr.MTime = new(time.Unix(0, *l.MTime))
	}
	for name, value := range l.Xattrs {
		r.attr.Xattrs[string(name)] = append([]byte{}, value...) // nil would remove it
	}
	name, slash := strings.CutSuffix(r.key, "/")
	switch {
	case r.key != "" && (name == "" || !ufs.ValidPath(name)) || strings.Contains(name, "\x00") || r.key == ManifestName:
		return nil, fmt.Errorf("%.200q is no path in a copy", r.key)
	case r.kind == 0 || r.isDir() != (slash || r.key == "") || (r.kind == syscall.S_IFLNK) != (r.link != ""):
		return nil, fmt.Errorf("%.200q cannot have the type %.20q", r.key, l.Type)
	}
	return r, ufs.CheckXattrs(r.attr.Xattrs)
}

// manifestWriter writes records that come in the order of their keys.
type manifestWriter struct {
	zip  *gzip.Writer
	json *json.Encoder
}

func newManifestWriter(to io.Writer, stored *storedTraits) (*manifestWriter, error) {
	zip := gzip.NewWriter(to)
	w := &manifestWriter{zip: zip, json: json.NewEncoder(zip)}
	w.json.SetEscapeHTML(false)
	return w, w.json.Encode(manifestHead{manifestFormat, stored})
}

func (w *manifestWriter) add(r *record) error { return w.json.Encode(lineOf(r)) }

func (w *manifestWriter) close() error { return w.zip.Close() }

// scanManifest sets head, and calls use for each record, until that returns false.
func scanManifest(from io.Reader, head *manifestHead, use func(*record) bool) error {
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
	} else if head.Format > manifestFormat {
		return errs.Errorf(errs.Invalid, "it has the format %d of a later release", head.Format).WithHint("upgrade the masters")
	}
	for last := (*record)(nil); lines.Scan(); {
		var l line
		if err := json.Unmarshal(lines.Bytes(), &l); err != nil {
			return failure(err)
		}
		r, err := l.record()
		switch {
		case err != nil:
			return errors.New(err.Error())
		case last != nil && r.key <= last.key:
			return fmt.Errorf("%.200q is out of order", r.key)
		case !use(new(*r)):
			return nil
		}
		last = r
	}
	return lines.Err()
}
